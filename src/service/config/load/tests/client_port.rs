//! Tests the client port and its addresses, which zoo.cfg or the server list may set.

use std::net::{IpAddr, Ipv6Addr, ToSocketAddrs};

use super::*;

#[test]
fn the_server_list_may_name_the_client_port() {
    let folder = ConfigDir::new("dataDir=/d\nserver.1=zoo1:2888:3888;127.0.0.1:2182");
    let local = folder.config(&[]).local;
    assert_eq!(local.client_port, 2182);
    assert_eq!(local.client_addresses, [IpAddr::from([127, 0, 0, 1])]);
}

#[test]
fn the_client_port_must_agree_with_the_server_list() {
    let found = problems("server.1=zoo1:2888:3888;2182");
    assert_eq!(
        found,
        ["zoo.cfg:2: clientPort: found 2181, but server.1 has the client port 2182; remove clientPort"]
    );

    let same_port = config("server.1=zoo1:2888:3888;2181", &[]);
    assert!(same_port.local.client_addresses.is_empty());

    let elsewhere = problems("clientPortAddress=127.0.0.1\nserver.1=zoo1:2888:3888;127.0.0.2:2181");
    assert_only(
        &elsewhere,
        "zoo.cfg:2: clientPort: found 2181, but clientPortAddress differs",
    );
}

#[test]
fn an_unknown_client_host_in_the_server_list_is_refused() {
    let nowhere = problems("server.1=zoo1:2888:3888;no such host:2181");
    assert_eq!(
        nowhere,
        ["zoo.cfg:3: server.1: found \"no such host\"; allowed: an address or name of this host"]
    );
}

#[test]
fn a_host_name_resolves_to_all_its_addresses() {
    let addresses = |lines: &str| config(lines, &[]).local.client_addresses;
    let mut found: Vec<IpAddr> = ("localhost", 0)
        .to_socket_addrs()
        .unwrap()
        .map(|address| address.ip())
        .collect();
    found.sort_unstable();
    found.dedup();

    assert_eq!(addresses("clientPortAddress=localhost"), found);
    assert_eq!(addresses("server.1=zoo1:2888:3888;localhost:2181"), found);

    let one_listed = format!("clientPortAddress=localhost\nserver.1=a:1:2;{}:2181", found[0]);
    assert_eq!(addresses(&one_listed), [found[0]]);
}

#[test]
fn bracketed_empty_and_wildcard_addresses_are_read_as_in_java() {
    let addresses = |lines: &str| config(lines, &[]).local.client_addresses;
    assert_eq!(
        addresses("clientPortAddress=[::1]"),
        [IpAddr::from(Ipv6Addr::LOCALHOST)]
    );
    assert!(
        addresses("clientPortAddress=").iter().all(IpAddr::is_loopback),
        "an empty name means loopback, as in Java"
    );
    assert!(addresses("clientPortAddress=0.0.0.0").is_empty());
    assert!(addresses("clientPortAddress=::").is_empty());
}

/// Regression: Java writes the interface after an IPv6 address, and the resolver refused that.
#[test]
fn an_ipv6_address_may_name_its_interface() {
    let forms = [
        "clientPortAddress=::1%lo",
        "clientPortAddress=[::1%1]",
        "server.1=a:1:2;[0:0:0:0:0:0:0:1%lo]:2181",
    ];

    for line in forms {
        assert_eq!(
            config(line, &[]).local.client_addresses,
            [IpAddr::from(Ipv6Addr::LOCALHOST)],
            "{line}"
        );
    }
}

/// Regression: values derived from another line were reported as "(default)", which hid their real source.
#[test]
fn a_value_has_the_origin_of_the_line_that_gives_it() {
    let folder = ConfigDir::new("");
    let list = folder.path().join("list.dynamic");
    let server = "server.1=zoo1:2888:3888:participant;127.0.0.1:2183";
    fs::write(&list, format!("\n\n{server}")).unwrap();
    let assert_shown = |lines: &str, expected: &str| {
        fs::write(folder.file(), format!("dataDir=/d\n{lines}")).unwrap();
        let effective = folder.load(&[]).unwrap().effective;
        let shown: Vec<String> = effective.iter().map(|setting| folder.strip(setting)).collect();
        assert!(
            shown.iter().any(|line| line == expected),
            "{expected} is not among {shown:#?}"
        );
    };

    assert_shown("clientPort=2181", "dataLogDir=/d  (zoo.cfg:1)");
    assert_shown(server, "clientPort=2183  (zoo.cfg:2)");
    assert_shown(server, "clientPortAddress=127.0.0.1  (zoo.cfg:2)");
    assert_shown(
        &format!("dynamicConfigFile={}", list.display()),
        "clientPort=2183  (list.dynamic:3)",
    );
}

#[test]
fn a_dynamic_file_holds_the_server_list() {
    let folder = ConfigDir::new("");
    let list = folder.path().join("zoo.cfg.dynamic.100000000");
    fs::write(
        folder.file(),
        format!("dataDir=/d\ndynamicConfigFile={}", list.display()),
    )
    .unwrap();
    fs::write(&list, "server.1=zoo1:2888:3888:participant;0.0.0.0:2183").unwrap();
    let local = folder.config(&[]).local;

    assert_eq!(local.client_port, 2183);
    assert!(local.client_addresses.is_empty());

    fs::write(&list, "server.1=zoo1:2888:3888;2183\nversion=1").unwrap();
    let found = folder.problems(&[]);
    assert!(
        found[0].starts_with("zoo.cfg.dynamic.100000000:2: version: does not belong"),
        "{found:?}"
    );

    fs::remove_file(&list).unwrap();
    let found = folder.problems(&[]);
    assert!(
        found[0].starts_with("zoo.cfg:2: dynamicConfigFile: cannot read"),
        "{found:?}"
    );
}

#[test]
fn myid_chooses_the_line_of_the_list() {
    let folder = ConfigDir::new("");
    let text = format!("dataDir={}\nserver.7=zoo1:2888:3888;2184", folder.path().display());
    fs::write(folder.file(), text).unwrap();
    fs::write(folder.path().join("myid"), "7\n").unwrap();
    assert_eq!(folder.config(&[]).local.client_port, 2184);

    fs::write(folder.path().join("myid"), "8\n").unwrap();
    assert!(
        folder.load(&[]).is_err(),
        "a list without this server's line gives it no client port"
    );

    fs::write(folder.path().join("myid"), "seven").unwrap();
    let found = folder.problems(&[]);
    assert!(
        found.iter().any(|problem| problem.starts_with("myid: found \"seven\"")),
        "{found:?}"
    );
}

const KEY_STORE: &str = concat!(
    "ssl.clientAuth=none\nssl.keyStore.password=storesecret\nssl.keyStore.location=",
    env!("CARGO_MANIFEST_DIR"),
    "/../../base/tls/testdata/new.p12"
);

#[test]
fn the_server_list_may_name_the_secure_port_with_or_without_a_plaintext_one() {
    for (ports, plaintext_port) in [("2182;127.0.0.1:2281", 2182), (";127.0.0.1:2281", 0)] {
        let folder = ConfigDir::new(&format!("dataDir=/d\nserver.1=zoo1:2888:3888;{ports}\n{KEY_STORE}"));
        let local = folder.config(&[]).local;

        assert_eq!(local.client_port, plaintext_port);
        assert_eq!(local.tls.unwrap().port, Some((vec![[127, 0, 0, 1].into()], 2281)));
    }
}

#[test]
fn the_secure_port_must_agree_with_the_server_list() {
    let with = |lines: &str| format!("{lines}\nserver.1=zoo1:2888:3888;2181;127.0.0.1:2281\n{KEY_STORE}");
    assert_only(
        &problems(&with("secureClientPort=2282")),
        "zoo.cfg:3: secureClientPort: found 2282, but server.1 has the secure client port 2281",
    );
    assert_only(
        &problems(&with("secureClientPortAddress=127.0.0.2")),
        "zoo.cfg:3: secureClientPortAddress: differs from the secure client address in server.1",
    );
    assert_only(
        &problems(&format!("server.1=zoo1:2888:3888;;2181\n{KEY_STORE}")),
        "zoo.cfg:2: clientPort: found 2181, which is the secure client port in server.1",
    );
    assert!(config(&with("secureClientPort=2281"), &[]).local.tls.is_some());
}

#[test]
fn a_listed_secure_port_without_a_usable_key_store_stays_closed() {
    for store in ["", "ssl.keyStore.location=/absent.jks"] {
        let folder = minimal_with(&format!("server.1=zoo1:2888:3888;;2281\n{store}"));
        assert_eq!(folder.config(&[]).local.tls, None);
        assert_only(&folder.warnings(&[]), "zoo.cfg:3: server.1: has a secure client port");
    }
}
