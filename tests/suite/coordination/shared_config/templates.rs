//! What the templates of `config render` can express, and what they are refused for.

use std::fs::File;
use std::process::Command;
use std::sync::mpsc::channel;
use std::thread;

use support::command::{Finished, run};
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use super::{LIMIT, Running, Shell, assert_error};
use crate::command_line::exit_code;

fn with_settings() -> Shell {
    let shell = Shell::new();
    shell.output("config set /c db.url=x db.pool.max=7 port=9 tls=false max-age=5 log=info log.file=f");
    shell
}

fn render(shell: &Shell, template: impl AsRef<[u8]>) -> Finished {
    shell.write("t", template);
    run(&mut shell.command("config render /c t"), LIMIT)
}

/// Renders all templates as the lines of one, and compares each with its expected text.
fn assert_rendered(shell: &Shell, cases: &[(&str, &str)]) {
    let mut combined = String::new();
    for (template, _) in cases {
        combined += &format!("{template}\n");
    }
    let text = render(shell, combined).expect_success("render").stdout;

    let templates = cases.iter().map(|(template, _)| *template);
    let rendered: Vec<(&str, &str)> = templates.zip(text.lines()).collect();
    assert_eq!(rendered, cases);
}

#[test]
fn a_missing_setting_is_named_wherever_it_is_used() {
    let shell = with_settings();
    for template in [
        "{{ KEY }}",
        "{{ KEY|trim }}",
        "{{ 'a' ~ KEY }}",
        "{% for item in KEY %}{% endfor %}",
        "{% for name, value in KEY|items %}{% endfor %}",
        "{{ [port, KEY]|join }}",
        "{{ {'a': KEY}|tojson }}",
        "{{ port|replace('9', KEY) }}",
        "{{ KEY|int + 1 }}",
        "{% if KEY == 'a' %}{% endif %}",
        "{% set copy = KEY %}{{ copy|upper }}",
        "{% macro m(a) %}{{ a }}{% endmacro %}{{ m(KEY) }}",
    ] {
        for key in ["db.password", "mail.smtp.host"] {
            let refused = render(&shell, format!("é\n{}", template.replace("KEY", key)));
            assert_error(&refused, &format!("t:2: {key} is not set"));
        }
    }

    for filters in [
        "map(attribute='no')|join",
        "map(attribute='no')|map('upper')|join",
        "join(',', attribute='no')",
    ] {
        let refused = render(&shell, format!("{{{{ [db]|{filters} }}}}"));
        assert_error(&refused, "an item is not set");
    }

    assert_error(&render(&shell, "{{ max-age }}"), r#"write settings["max-age"]"#);
}

#[test]
fn a_template_can_provide_for_missing_settings() {
    let cases = [
        (
            "{{ db.none|default('a') }}{{ mail.smtp.host|d('b') }}{{ no|default(none.x)|default('c') }}",
            "abc",
        ),
        (
            "{% if mail.host is defined %}{{ mail.host }}{% elif mail is not defined %}a{% endif %}",
            "a",
        ),
        (
            "{% if mail.host and port or not tls %}a{% else %}b{% endif %}{{ mail.host or 'c' }}",
            "bc",
        ),
        ("{{ 'a' if mail.host }}{{ mail.host if mail.host else db.url }}", "x"),
        ("{% set host = mail.host %}{{ host|default('a') }}", "a"),
        ("{% for k, v in mail|default({})|items %}{% else %}a{% endfor %}", "a"),
        (
            "{{ settings['max-age'] }} {{ settings['log.file'] }} {{ log }} {{ settings['a-b']|default(1) }}",
            "5 f info 1",
        ),
    ];
    assert_rendered(&with_settings(), &cases);
}

#[test]
fn a_missing_setting_is_not_a_builtin_of_the_same_name() {
    let shell = with_settings();
    let cases = [
        (
            "{% if debug or range or dict or discover %}a{% endif %}{{ namespace|default('prod') }}",
            "prod",
        ),
        (
            "{{ 1 is in range(2) }} {{ dict(a=1).a }} {{ settings|items|first|first }}",
            "True 1 db.pool.max",
        ),
        ("{% macro dict() %}own{% endmacro %}{{ dict() }}", "own"),
    ];
    assert_rendered(&shell, &cases);

    for template in [
        "{{ settings }}",
        "{{ settings|default('none') }}",
        "{{ 'a' ~ settings }}",
    ] {
        assert_error(&render(&shell, template), "t:1: settings holds all settings");
    }
}

#[test]
fn a_setting_that_exists_is_not_taken_for_a_missing_one() {
    let shell = with_settings();
    shell.output("config set /c servers.0=a servers.1.host=b log.to.host=h");
    let template = "{{ servers.0 }}{{ servers[1].host }}{{ log.other|default('c') }}";
    assert_rendered(&shell, &[(template, "abc")]);

    for template in [
        "{{ log.file }}",
        "{{ log.file|default('a') }}",
        "{{ log['file'] is defined }}",
    ] {
        assert_error(&render(&shell, template), r#"write settings["log.file"]"#);
    }
    let refused = render(&shell, "{{ log.to.host|default('a') }}");
    assert_error(&refused, r#"write settings["log.to.host"]"#);
}

#[test]
fn text_is_not_compared_with_a_number() {
    let shell = with_settings();
    for test in [
        "port > 1024",
        "9 == port",
        "1 > port > 0",
        "port in [9]",
        "port not in (8, 9)",
        "[port]|select('gt', 1)|list",
    ] {
        let refused = render(&shell, format!("{{% if {test} %}}{{% endif %}}"));
        assert_error(&refused, "t:1: cannot compare text with a number");
    }

    for filter in ["min", "max", "sort"] {
        let refused = render(&shell, format!("{{{{ [port, 1024]|{filter} }}}}"));
        assert_error(&refused, "cannot compare text");
    }

    assert_rendered(&shell, &[("{{ [port|int, 1024]|sort(reverse=true)|max }}", "1024")]);

    let refused = render(&shell, "{{ tls == false }}");
    assert_error(&refused, "cannot compare text with a boolean");

    for test in ["true", "false", "odd", "even", "divisibleby 3"] {
        let refused = render(&shell, format!("{{{{ port is {test} }}}}"));
        assert_error(&refused, "cannot compare text");
    }

    let converted = "{{ port|int is odd and port|int is divisibleby 3 and false is false }}";
    assert_rendered(&shell, &[(converted, "True")]);
}

/// `config render` inserts its checks into the template's source, which must not change the template's meaning. Each
/// case has a template and its output. `map('int')|join` prints a list of conditions as one digit each, with 1 for
/// true.
#[test]
fn expressions_keep_their_meaning() {
    let cases = [
        (
            "{% for k, v in db.pool|items if k != 'a' %}{{ loop.index }}{{ k }}={{ v|int + 1 }}{% endfor %}",
            "1max=8",
        ),
        (
            "{{ [port|int>8, 1 < port|int <= 8, not port == '9', -(port|int) < 0]|map('int')|join }}",
            "1001",
        ),
        (
            "{{ [(1 + 2) * 3 == (port|int), ((port)) != ('9'), (port, 1,) == ('9', 1), () == ()]|map('int')|join }}",
            "1011",
        ),
        (
            "{{ ['url' in db, 'a' not  in db, (port not in ['9']) == false, (not port) == false]|map('int')|join }}",
            "1111",
        ),
        (
            "{{ [port is eq port, port is not in [tls], port is not none == true, {'a': 1}.a >= 2]|map('int')|join }}",
            "1110",
        ),
        (
            "{{ ('é' 'a' if port < 'a' else 'b')[1:] ~ (db)['url'] ~ (db.pool|list|first)[0] }}",
            "axm",
        ),
        (
            "{% filter upper|replace('X', port) %}{{- db.url -}}{% endfilter %}{% raw %}{{ a<b }}{% endraw %}",
            "9{{ a<b }}",
        ),
        (
            "{% macro m(a, b=port) %}{{ a }}{{ b }}{{ caller() }}{% endmacro %}{% call m(1) %}{{ tls }}{% endcall %}",
            "19false",
        ),
        (
            "{% set n = namespace(a=1) %}{% set n.a = n.a + 1 %}{% set b, c = 3, port %}{{ n.a }}{{ b }}{{ c }}",
            "239",
        ),
        (
            "{% for a in [[1], 2] recursive %}{{ loop(a) if a is sequence else a }}{% endfor %}",
            "12",
        ),
        (
            "{{ -2 * (port|int) * 2 ** 2 }} {{ 1 + 2 * 3 }} {{ not port or port not in db or 1 }}",
            "-72 7 True",
        ),
        ("{{ [db, db]|join(',', attribute='url') }}", "x,x"),
    ];
    assert_rendered(&with_settings(), &cases);
}

#[test]
fn a_template_is_utf8_unless_its_byte_order_mark_declares_utf16() {
    let shell = with_settings();
    assert_eq!(render(&shell, "\u{feff}{{ port }}\r\né\r\n").stdout, "9\r\né\r\n");
    assert_error(&render(&shell, b"a\n\ncaf\xe9"), "t: line 3 is not UTF-8");
    assert_eq!(render(&shell, b"\xff\xfe\xe9\0\n\0").stdout, "é\n");
}

#[test]
fn a_template_that_exceeds_a_limit_is_refused() {
    let shell = with_settings();
    let steps = "limit of 2000000 steps";
    let deep = format!("{}[0] * 999999{}", "[".repeat(30), "]".repeat(30));
    let cases = [
        (
            "{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}",
            steps,
        ),
        ("{{ 'a' * 99999999 * 99 }}", steps),
        ("{{ [['a' * 9999] * 9999] * 9999 }}", steps),
        ("{{ [1]|tojson(indent=3000000000) }}", "limit of 100"),
        ("{{ [[1]]|map('tojson', 3000000000)|list }}", "limit of 100"),
        (&format!("{{{{ {deep}|tojson(100) }}}}"), steps),
        ("{% set n = namespace() %}{% set n.a = n %}{{ n }}", "contains itself"),
        ("{{ range(100001) }}", "range has too many elements"),
        ("{% macro m() %}{{ m() }}{% endmacro %}{{ m() }}", "recursion limit"),
        (
            "{% for a in range(1001) %}{{ discover('/s' ~ a) }}{% endfor %}",
            "limit of 1000 services",
        ),
        (
            &format!("{{{{ 1{} }}}}", "+port".repeat(100_000)),
            "limit of 2000 tokens",
        ),
        (
            &format!("{{% if a %}}{}{{% endif %}}", "{% elif a %}".repeat(2_001)),
            "elif branches",
        ),
    ];
    for (template, cause) in cases {
        assert_error(&render(&shell, template), cause);
    }

    shell.assert_refused("config render /c /dev/zero", "longer than 1048576 bytes");
}

#[test]
fn sigterm_ends_a_render_that_is_stuck_in_its_template() {
    let shell = with_settings();
    let fifo = shell.folder.join("fifo");
    run(Command::new("mkfifo").arg(&fifo), LIMIT).expect_success("mkfifo");
    let running = Running::start(&mut shell.command("config render /c fifo"));

    // Opening blocks until the command has opened the other end.
    let (sender, opened) = channel();
    thread::spawn(move || sender.send(File::options().write(true).open(fifo)));
    let _writer = opened
        .recv_timeout(LIMIT)
        .expect("the command opens its template")
        .unwrap();
    assert_eq!(running.terminate(), Some(exit_code::TERMINATED));
}

#[test]
fn discovered_services_are_followed() {
    let shell = Shell::new();
    let mut session = shell.session();
    shell.output("config set /c backend=/web");
    shell.write(
        "t",
        "[{% for i in discover(backend) %}{{ i.id }} {{ i.address }} {{ i.port + 1 }};{% endfor %}]\n",
    );

    let running = Running::start(&mut shell.command("config render /c t --to out --watch -- cat out"));
    running.wait_for_line("[]");

    session.create("/web", b"", PERSISTENT).unwrap();
    session
        .create("/web/off", br#"{"address":"g","port":1,"enabled":false}"#, PERSISTENT)
        .unwrap();
    session
        .create("/web/a", br#"{"address":"h","port":80}"#, PERSISTENT)
        .unwrap();
    running.wait_for_line("[a h:80 81;]");

    session
        .set("/web/a", br#"{"address":"h","port":90}"#, ANY_VERSION)
        .unwrap();
    running.wait_for_line("[a h:90 91;]");

    session.delete("/web/a", ANY_VERSION).unwrap();
    running.wait_for_line("[]");
}
