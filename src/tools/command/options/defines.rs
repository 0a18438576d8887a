//! JVM-style options that ZooKeeper's start scripts pass: `-Dname=value` and `-X...`.

use clap::Args;
use config::Define;

#[derive(Debug, Default, Args)]
pub(crate) struct Defines {
    /// Set a property, like a Java system property for ZooKeeper: -Dzookeeper.snapCount=50000, -Djute.maxbuffer=4194304
    /// or -Dringkeeper.layout=single. A setting in zoo.cfg takes precedence. May be repeated.
    #[arg(short = 'D', value_name = "NAME=VALUE", allow_hyphen_values = true)]
    define: Vec<String>,
    /// JVM options such as -Xmx1g or -XX:+UseG1GC. They are accepted so that existing scripts work, and have no effect.
    #[arg(short = 'X', hide = true, allow_hyphen_values = true)]
    jvm: Vec<String>,
}

impl Defines {
    /// Returns the properties in command-line order.
    pub(crate) fn properties(&self) -> Vec<Define> {
        self.define.iter().map(|text| Define::parse(text)).collect()
    }

    /// Returns a warning for each JVM option.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> + '_ {
        self.jvm
            .iter()
            .map(|text| format!("-X{text}: has no effect, because Ringkeeper does not use a JVM"))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        defines: Defines,
        path: Option<String>,
    }

    #[test]
    fn properties_are_read_as_java_writes_them() {
        let words = [
            "x",
            "-Dzookeeper.a=1=2",
            "-Dbare",
            "zoo.cfg",
            "-Xmx1g",
            "-XX:+UseG1GC",
            "-D",
            "spaced=-1",
        ];
        let line = Line::parse_from(words);
        let define = |name: &str, value: &str| Define {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        let expected = [define("zookeeper.a", "1=2"), define("bare", ""), define("spaced", "-1")];
        assert_eq!(line.defines.properties(), expected);
        assert_eq!(line.defines.warnings().count(), 2);
        assert_eq!(line.path.as_deref(), Some("zoo.cfg"));
    }
}
