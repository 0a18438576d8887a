//! Keys for the admin server, metrics and the audit log, and the JVM logging properties that start scripts set.

use super::Scope::{File, Own, Property};
use super::{Key, ValueKind, int, key, natural, unset};

const HTTP_VERSION: &str = "the HTTP version is chosen by the client";
const METRICS: &str = "it configures a Java metrics provider, which Ringkeeper cannot load";
const DEFAULT_METRICS: &str = "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider";
const AUDIT: &str = "it names a Java class, which Ringkeeper cannot load; configure the audit log with ringkeeper.audit.file \
         and ringkeeper.audit.format";
const NO_JMX: &str = "Ringkeeper does not run on a JVM and has no JMX";
const STANDARD_ERROR: &str = "the server logs to standard error; configure it with --log-level and --log-format";

pub(super) const KEYS: &[Key] = &[
    key("metricsProvider.className", File, ValueKind::Text, DEFAULT_METRICS),
    key("metricsProvider.httpHost", File, ValueKind::Text, "0.0.0.0"),
    key("metricsProvider.httpPort", File, int(0, 65_535, ""), "7000"),
    unset("metricsProvider.*", File, ValueKind::Text).never(METRICS),
    key("admin.enableServer", Property, ValueKind::Bool, "true"),
    key("admin.serverAddress", Property, ValueKind::Text, "127.0.0.1"),
    key("admin.serverPort", Property, int(0, 65_535, ""), "8080"),
    key("admin.commandURL", Property, ValueKind::Text, "/commands"),
    key("admin.idleTimeout", Property, natural("ms"), "30000"),
    key("admin.httpVersion", Property, natural(""), "11").never(HTTP_VERSION),
    key("admin.portUnification", Property, ValueKind::Bool, "false"),
    key("admin.forceHttps", Property, ValueKind::Bool, "false"),
    key("admin.needClientAuth", Property, ValueKind::Bool, "false"),
    unset("ringkeeper.admin.hostNames", Own, ValueKind::Text),
    key("admin.snapshot.enabled", Property, ValueKind::Bool, "true"),
    key("admin.restore.enabled", Property, ValueKind::Bool, "true"),
    key("admin.rateLimiterIntervalInMS", Property, natural("ms"), "300000"),
    key("audit.enable", Property, ValueKind::Bool, "false"),
    unset("audit.impl.class", Property, ValueKind::Text).never(AUDIT),
    unset("jmx.log4j.disable", Property, ValueKind::Text).never(NO_JMX),
    unset("jmx.log4j.mbean", Property, ValueKind::Text).never(NO_JMX),
    unset("log.dir", Property, ValueKind::Text).never(STANDARD_ERROR),
    unset("log.file", Property, ValueKind::Text).never(STANDARD_ERROR),
    unset("log.threshold", Property, ValueKind::Text).never(STANDARD_ERROR),
    unset("console.threshold", Property, ValueKind::Text).never(STANDARD_ERROR),
    unset("root.logger", Property, ValueKind::Text).never(STANDARD_ERROR),
    unset("tracelog.dir", Property, ValueKind::Text).never(STANDARD_ERROR),
    unset("tracelog.file", Property, ValueKind::Text).never(STANDARD_ERROR),
];
