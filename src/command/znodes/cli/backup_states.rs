//! Parses the points in time that follow a command with `--backup`, as in `get /a @0x5` or `diff /a @2h @newest`.

use std::net::SocketAddr;

use backup::point_in_time::PointInTime;
use client::connect_string::{Address, ConnectString};

/// Opens the backup states named at the end of a command. Returns the address to connect to, and the command to run
/// there.
///
/// # Errors
/// A point in time is invalid, there are too many, or `open` fails.
pub(super) fn resolve(
    words: &[String],
    mut open: impl FnMut(PointInTime) -> Result<SocketAddr, String>,
) -> Result<(ConnectString, Vec<String>), String> {
    let count = words.iter().rev().take_while(|word| word.starts_with('@')).count();
    let (command, moments) = words.split_at(words.len() - count);
    let moments = moments
        .iter()
        .map(|word| word[1..].parse())
        .collect::<Result<Vec<PointInTime>, _>>()?;
    let mut command = command.to_vec();
    let address = match moments[..] {
        [] => open(PointInTime::Newest)?,
        [one] => open(one)?,
        [one, other] if command.first().is_some_and(|word| word == "diff") && command.len() < 3 => {
            let path = command.get(1).cloned().unwrap_or_else(|| "/".to_owned());
            let one = open(one)?;
            let other = open(other)?;
            command = vec!["diff".to_owned(), format!("{one}{path}"), format!("{other}{path}")];
            one
        }
        _ => {
            return Err(
                "a command takes one point in time; only diff takes two, as in diff /config @2h @newest".to_owned(),
            );
        }
    };
    let server = Address {
        host: address.ip().to_string().into(),
        port: address.port(),
    };
    Ok((
        ConnectString {
            servers: vec![server],
            chroot: "".into(),
        },
        command,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(line: &str) -> Result<String, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let open = |moment| {
            Ok(SocketAddr::from((
                [127, 0, 0, 1],
                if moment == PointInTime::Newest { 1 } else { 2 },
            )))
        };
        let (server, words) = resolve(&words, open)?;
        Ok(format!("{server} {}", words.join(" ")))
    }

    #[test]
    fn a_command_takes_one_point_in_time_and_diff_takes_two() {
        assert_eq!(resolved("ls /"), Ok("127.0.0.1:1 ls /".to_owned()));
        assert_eq!(resolved("get -s /a@b @0x5"), Ok("127.0.0.1:2 get -s /a@b".to_owned()));
        let both = "127.0.0.1:2 diff 127.0.0.1:2/a 127.0.0.1:1/a";
        assert_eq!(resolved("diff /a @2h @newest"), Ok(both.to_owned()));
        assert!(resolved("get /a @0x5 @0x6").is_err() && resolved("ls / @yesterday").is_err());
    }
}
