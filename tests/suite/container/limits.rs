//! The limits of parent cgroups. The groups are ordinary files in a mount namespace, so both versions run on any host.

use std::fs;
use std::process::Command;

use support::command::run;
use support::namespace::{Kind, Namespace};
use support::server::free_address;

use super::{Container, LIMIT};
use crate::commands::binary;

/// Scripts that give the group `a` one CPU and 800 MiB. Our own group is `a/b/c`.
const V2: &str = "echo 0::/a/b/c >groups && mkdir -p a/b/c && echo 838860800 >a/memory.max &&
    echo 100000 100000 >a/cpu.max && echo 900000 100000 >a/b/cpu.max && echo max 100000 >a/b/c/cpu.max";
const V1: &str = "printf '2:memory:/a/b/c\n1:cpu,cpuacct:/a/b/c\n0::/\n' >groups && mkdir -p cpu/a/b/c memory/a/b/c &&
    echo 838860800 >memory/a/memory.limit_in_bytes && cd cpu/a && echo -1 >b/c/cpu.cfs_quota_us &&
    echo 100000 | tee cpu.cfs_quota_us cpu.cfs_period_us >b/c/cpu.cfs_period_us";
/// A container, which sees only its own group.
const V1_HIDDEN: &str = "printf '2:memory:/a/b/c\n1:cpu:/a/b/c\n' >groups && mkdir cpu memory &&
    echo hierarchical_memory_limit 838860800 >memory/memory.stat &&
    echo 100000 | tee cpu/cpu.cfs_quota_us >cpu/cpu.cfs_period_us";

#[test]
fn the_cpu_quota_and_memory_limit_of_a_parent_cgroup_apply() {
    let container = Container::new();
    let (zoo_cfg, data) = (container.path("zoo.cfg"), container.path("data"));
    fs::write(&zoo_cfg, format!("dataDir={}\nclientPort={}\n", data.display(), free_address().port())).unwrap();
    for groups in [V2, V1, V1_HIDDEN] {
        let script = format!("mount -t tmpfs none /sys/fs/cgroup && cd /sys/fs/cgroup && {groups}");
        let namespace = Namespace::hold(Kind::Mount, &script, &[]);
        let output = |subcommand: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", r#"mount --bind /sys/fs/cgroup/groups /proc/$$/cgroup && exec "$0" "$@""#]);
            run(&mut namespace.inside(command.arg(binary()).arg(subcommand).arg(&zoo_cfg)), LIMIT)
        };
        let (settings, plan) = (output("check-config"), output("tune"));
        assert!(settings.stdout.contains("\nringkeeper.connectionMemoryMb=100 "), "{settings:?}");
        assert!(plan.stdout.contains("1 CPU allowed"), "{plan:?}");
    }
}
