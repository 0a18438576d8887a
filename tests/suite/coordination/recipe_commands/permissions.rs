//! Recipes below a znode whose ACL lets their client create, but not delete or write.

use support::server::{Kind, Server, Settings};

use super::Scripts;
use crate::security::admin_access::SUPER_DIGEST;

const AS_AMY: &str = "export RINGKEEPER_AUTH=digest:amy:hunter2";
const AS_SUPER: &str = "export RINGKEEPER_AUTH=digest:super:secret";
const LOOPBACK: &str = "ip:127.0.0.0/8:cr";
const REFUSAL: &str = "could not delete a new child again";

/// Uses each recipe twice, so that the second use changes or deletes what the first has created.
const USE_EVERY_RECIPE: &str = "
    for round in 1 2; do
        $RK queue push /a/q item
        $RK queue pop /a/q
        $RK topic publish /a/t message --keep $((3 - round))
        $RK topic subscribe /a/t --as reader --from first --count 1
        $RK counter add /a/n
        $RK config set /a/k db.url=$round
        $RK barrier close /a/b
        $RK barrier open /a/b
        $RK barrier pass /a/double --members 1 -- true
        $RK lock /a/l -- true
        $RK lock /a/striped --stripes 2 --key k -- true
        $RK elect /a/e -- true
        $RK semaphore /a/s --leases 1 -- true
        $RK semaphore /a/kazoo --leases 1 --kazoo -- true
        $RK group join /a/g -- true
        $RK discover register /a/services/web --port 80 -- true
    done >/dev/null
    $RK config set /a/k --unset db.url
    for name in $($RK cli ls /a | tr -d '[],'); do $RK cli deleteall /a/$name; done
    $RK cli ls /a
";

fn assert_every_recipe_works(scripts: &Scripts, login: &str, acl_of_root: &str) {
    scripts.stdout(&format!("{login}; $RK cli setAcl / {acl_of_root}"));
    let left = scripts.stdout(&format!("{login}; {USE_EVERY_RECIPE}"));
    assert_eq!(left.trim_matches(['[', ']', '\n']), "", "{acl_of_root}");
}

/// Regression: new znodes got an exact copy of that ACL, so `queue push` succeeded and `queue pop` was denied.
#[test]
fn a_client_that_may_only_create_can_use_and_remove_what_its_recipes_create() {
    assert_every_recipe_works(&Scripts::new(), ":", LOOPBACK);
    assert_every_recipe_works(&Scripts::new(), ":", "sasl:admin:cdrwa,ip:127.0.0.1:c,world:anyone:r");
    assert_every_recipe_works(&Scripts::new(), AS_AMY, "auth::cra");
}

/// Version 3.6 has no `whoAmI`, and closes the connection that sends it.
#[test]
#[ignore = "needs other programs"]
fn a_client_that_may_only_create_can_use_the_recipes_on_zookeeper() {
    for kind in [Kind::ZooKeeper395, Kind::ZooKeeper363] {
        let scripts = Scripts::on(Server::start(&kind, Settings::new()));
        assert_every_recipe_works(&scripts, ":", LOOPBACK);
        scripts.assert_fails("$RK barrier close /b", REFUSAL);
    }
}

#[test]
fn other_clients_gain_nothing() {
    let scripts = Scripts::new();
    scripts.stdout(&format!(
        "{AS_AMY}; $RK cli setAcl / auth::cra,{LOOPBACK}; $RK queue push /q a b; $RK config set /c key=a"
    ));

    assert_eq!(scripts.stdout(&format!("{AS_AMY}; $RK queue pop /q")), "a\n");
    for refused in ["deleteall /q/entries", "set /c/key b", "delete /c/key"] {
        scripts.assert_fails(&format!("$RK cli {refused}"), "");
    }
    assert_eq!(scripts.stdout(&format!("{AS_AMY}; $RK queue pop /q")), "b\n");
    assert_eq!(scripts.stdout("$RK cli get /c/key"), "a\n");
}

#[test]
fn an_existing_root_without_the_delete_permission_gets_a_working_queue() {
    let scripts = Scripts::new();
    for (root, acl, login) in [("/net", LOOPBACK, ":"), ("/world", "world:anyone:cr", AS_AMY)] {
        scripts.stdout(&format!("$RK cli create {root} '' {acl}"));
        let popped = scripts.stdout(&format!("{login}; $RK queue push {root} a; $RK queue pop {root}"));
        assert_eq!(popped, "a\n");
    }
}

#[test]
fn nothing_is_created_that_could_not_be_removed() {
    let scripts = Scripts::new();
    // `/q` is a queue as version 0.6.0 has created it.
    scripts.stdout(&format!(
        "for path in /q /q/entries /q/taken; do $RK cli create $path '' {LOOPBACK}; done
         $RK cli create /world '' world:anyone:cr; $RK cli setAcl / {LOOPBACK}"
    ));
    let before = scripts.stdout("$RK cli ls -R /");

    let commands = [
        "barrier close /b",
        "queue push /q a",
        "queue push /world a",
        "topic publish /world a",
        "config set /world a=1",
    ];
    for words in commands {
        scripts.assert_fails(&format!("$RK {words}"), REFUSAL);
    }
    let passed = scripts.run("$RK barrier pass /q/taken --members 1 -- true");
    assert!(passed.stderr.contains(REFUSAL), "{passed:?}");
    assert_eq!(scripts.stdout("$RK cli ls -R /"), before);
}

#[test]
fn a_missing_delete_permission_stops_no_client_that_can_do_without_it() {
    let settings = Settings::new().property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST);
    let scripts = Scripts::with(settings);
    scripts.stdout(&format!(
        "{AS_AMY}; $RK cli create /inbox '' sasl:consumer:cdrwa,world:anyone:cr
         $RK cli create /world '' world:anyone:crw; $RK cli setAcl / world:anyone:cr"
    ));

    // Another client takes the items.
    scripts.stdout("$RK queue push /inbox a; $RK queue push /inbox b");
    // The end of the session removes ephemeral znodes.
    scripts.stdout("$RK lock /world -- true; $RK counter add /world; $RK counter add /world");
    // A super user needs no permission.
    scripts.stdout(&format!("{AS_SUPER}; $RK barrier close /b; $RK barrier open /b"));
    // The option overrides the check, and a barrier that is closed already needs none.
    scripts.stdout("$RK barrier close /b --acl world:anyone:r; $RK barrier close /b");
}
