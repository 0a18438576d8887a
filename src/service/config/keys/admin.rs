//! Keys for the admin server, metrics and the audit log, and the JVM logging properties that start scripts set.

use super::Scope::{File, Own, Property};
use super::{Key, NO_UNIT, PORT, PORT_MAX, ValueKind, int, key, natural, unset};

// The reasons why settings have no effect.
const HTTP_VERSION: &str = "the HTTP version is chosen by the client";
const METRICS: &str = "it configures a Java metrics provider, which Ringkeeper cannot load";
const AUDIT: &str = "it names a Java class, which Ringkeeper cannot load; configure the audit log with \
     ringkeeper.audit.file and ringkeeper.audit.format";
const NO_JMX: &str = "Ringkeeper does not run on a JVM and has no JMX";
const STANDARD_ERROR: &str = "the server logs to standard error; configure it with --log-level and --log-format";

const DEFAULT_METRICS: &str = "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider";

const METRICS_PORT: ValueKind = int(-1, PORT_MAX, "-1 means none");

pub(super) const KEYS: &[Key] = &[
    key("metricsProvider.className", File, ValueKind::Text, DEFAULT_METRICS)
        .about("The class name of the metrics provider; ZooKeeper's Prometheus provider opens the metrics port."),
    key("metricsProvider.httpHost", File, ValueKind::Text, "0.0.0.0")
        .about("The address of the metrics port, which is open only with the Prometheus provider."),
    key("metricsProvider.httpPort", File, METRICS_PORT, "7000").about(
        "The metrics port, which is open only with the Prometheus provider. With `metricsProvider.httpsPort`, it is \
         open only if it is set.",
    ),
    unset("metricsProvider.httpsPort", File, METRICS_PORT)
        .about("The metrics port for HTTPS. If it equals `metricsProvider.httpPort`, that port accepts both."),
    unset("metricsProvider.*", File, ValueKind::Text)
        .never(METRICS)
        .about("Any other option of the metrics provider."),
    key("admin.enableServer", Property, ValueKind::Bool, "true")
        .about("Opens the admin port, which serves commands, metrics, health checks and the web page over HTTP."),
    key("admin.serverAddress", Property, ValueKind::Text, "127.0.0.1")
        .about("The address on which the admin port listens."),
    key("admin.serverPort", Property, PORT, "8080").about("The number of the admin port."),
    key("admin.commandURL", Property, ValueKind::Text, "/commands")
        .about("The URL prefix of commands on the admin port."),
    key("admin.idleTimeout", Property, natural("ms"), "30000")
        .about("How long an HTTP connection may be idle before it is closed."),
    key("admin.httpVersion", Property, natural(NO_UNIT), "11")
        .never(HTTP_VERSION)
        .about("The HTTP version of the admin port."),
    key("admin.portUnification", Property, ValueKind::Bool, "false")
        .about("Accepts both HTTP and HTTPS on the admin port, using the `ssl.quorum.` stores."),
    key("admin.forceHttps", Property, ValueKind::Bool, "false")
        .about("Accepts only HTTPS on the admin port, using the `ssl.quorum.` stores."),
    key("admin.needClientAuth", Property, ValueKind::Bool, "false")
        .about("Requires a client certificate for requests for data on the admin port."),
    key("ringkeeper.admin.loopbackOnly", Own, ValueKind::Bool, "false")
        .about("Serves only health checks and metrics to callers of the admin port that have no loopback address."),
    unset("ringkeeper.admin.hostNames", Own, ValueKind::Text)
        .about("Further host names that the admin port accepts in a request's `Host` header."),
    unset("ringkeeper.admin.balance.enabled", Own, ValueKind::Bool).about(
        "Allows the admin commands that close client connections: `shed_connections`, `drain` and `rebalance`. They \
         are allowed by default, unless both `admin.snapshot.enabled` and `admin.restore.enabled` are false.",
    ),
    key("admin.snapshot.enabled", Property, ValueKind::Bool, "true")
        .about("Lets an administrator download a snapshot from the admin port."),
    key("admin.restore.enabled", Property, ValueKind::Bool, "true")
        .about("Lets an administrator restore a snapshot through the admin port."),
    key("admin.rateLimiterIntervalInMS", Property, natural("ms"), "300000")
        .about("The minimum interval between snapshot downloads. It is read as µs, as in ZooKeeper 3.9."),
    key("audit.enable", Property, ValueKind::Bool, "false")
        .about("Writes an audit log of each change and the client that made it."),
    unset("audit.impl.class", Property, ValueKind::Text)
        .never(AUDIT)
        .about("The Java class that writes the audit log."),
    unset("jmx.log4j.disable", Property, ValueKind::Text)
        .never(NO_JMX)
        .about("Disables the JMX bean for logging."),
    unset("jmx.log4j.mbean", Property, ValueKind::Text)
        .never(NO_JMX)
        .about("The name of the JMX bean for logging."),
    unset("log.dir", Property, ValueKind::Text)
        .never(STANDARD_ERROR)
        .about("The directory of the server's log output."),
    unset("log.file", Property, ValueKind::Text)
        .never(STANDARD_ERROR)
        .about("The file name of the server's log output."),
    unset("log.threshold", Property, ValueKind::Text)
        .never(STANDARD_ERROR)
        .about("The minimum level that is logged to the file."),
    unset("console.threshold", Property, ValueKind::Text)
        .never(STANDARD_ERROR)
        .about("The minimum level that is logged to the console."),
    unset("root.logger", Property, ValueKind::Text)
        .never(STANDARD_ERROR)
        .about("The level and destinations of the root logger."),
    unset("tracelog.dir", Property, ValueKind::Text)
        .never(STANDARD_ERROR)
        .about("The directory of the trace log."),
    unset("tracelog.file", Property, ValueKind::Text)
        .never(STANDARD_ERROR)
        .about("The file name of the trace log."),
];
