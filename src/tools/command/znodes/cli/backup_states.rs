//! Parses the points in time that follow a command with `--backup`, as in `get /a @0x5` or `diff /a @2h @newest`.

use std::net::SocketAddr;

use backup::point_in_time::PointInTime;
use client::connect_string::{Address, ConnectString};

use crate::error::CommandError;

/// Opens the backup states named at the end of a command. Returns the address to connect to, and the command to run
/// there.
///
/// # Errors
/// A point in time is invalid, there are too many, or `open` fails.
pub(super) fn resolve(
    words: &[String],
    mut open: impl FnMut(PointInTime) -> Result<SocketAddr, CommandError>,
) -> Result<(ConnectString, Vec<String>), CommandError> {
    let count = words.iter().rev().take_while(|word| word.starts_with('@')).count();
    let (command, moments) = words.split_at(words.len() - count);
    let moments = moments
        .iter()
        .map(|word| word[1..].parse())
        .collect::<Result<Vec<PointInTime>, _>>()
        .map_err(CommandError::other)?;
    let mut command = command.to_vec();
    let is_diff_of_one_path = matches!(&command[..], [name] | [name, _] if name == "diff");
    let address = match moments[..] {
        [] => open(PointInTime::Newest)?,
        [moment] => open(moment)?,
        [first, second] if is_diff_of_one_path => {
            let path = command.get(1).map_or("/", String::as_str);
            let first_address = open(first)?;
            let second_address = open(second)?;
            command = vec![
                "diff".to_owned(),
                format!("{first_address}{path}"),
                format!("{second_address}{path}"),
            ];
            first_address
        }
        _ => {
            return Err(
                "a command takes one point in time; only diff takes two, as in diff /config @2h @newest".into(),
            );
        }
    };

    let server = Address {
        host: address.ip().to_string().into(),
        port: address.port(),
    };
    let target = ConnectString {
        servers: vec![server],
        chroot: "".into(),
    };
    Ok((target, command))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the server and the command for `line`. The newest state is served at port 1, and all others at port 2.
    fn resolved(line: &str) -> Result<String, CommandError> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let open = |moment| {
            let port = if moment == PointInTime::Newest { 1 } else { 2 };
            Ok(SocketAddr::from(([127, 0, 0, 1], port)))
        };
        let (server, words) = resolve(&words, open)?;
        Ok(format!("{server} {}", words.join(" ")))
    }

    #[test]
    fn a_command_takes_one_point_in_time_and_diff_takes_two() {
        assert_eq!(resolved("ls /").unwrap(), "127.0.0.1:1 ls /");
        assert_eq!(resolved("get -s /a@b @0x5").unwrap(), "127.0.0.1:2 get -s /a@b");
        let both = "127.0.0.1:2 diff 127.0.0.1:2/a 127.0.0.1:1/a";
        assert_eq!(resolved("diff /a @2h @newest").unwrap(), both);
        assert!(resolved("get /a @0x5 @0x6").is_err());
        assert!(resolved("ls / @yesterday").is_err());
    }
}
