//! Members that show each other tickets of Kerberos (`quorum.auth.kerberos.servicePrincipal`).
//!
//! ```text
//! dialler   a ticket for the other's service, offer of the other -> choice, believed
//! acceptor  whose ticket it is, which has to name a host of the member list as it is now
//! ```
//! The KDC, the keytab and the resolver are asked on threads of their own.
//!
//! Members connect when a leader fails, and may have done without that for days. Tickets are renewed all the same, so that nobody
//! needs the KDC in that moment.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use config::{MemberProof, MemberTicket, TicketReader};
use glommio::timer::sleep;
use sasl::gssapi::{Answer, Exchange, Introduction, canonical};
use sasl::packet::Status;

use super::dial::in_time;
use super::links::Links;
use super::login::{Next, Talk};
use super::reason::TIMED_OUT;
use crate::task::clock;

/// Between two looks at our tickets. They cost less than a millisecond, unless one is to be renewed.
const PAUSE: Duration = Duration::from_secs(10);

impl Links {
    /// Has tickets for all members at hand, if they are shown.
    pub(super) async fn keep_tickets(self: Rc<Self>) {
        let own = self.settings.login.as_ref().and_then(|login| login.own.as_ref());
        let Some(MemberProof::Ticket(ticket)) = own else { return };
        loop {
            sleep(PAUSE).await;
            let hosts: BTreeSet<Box<str>> = self.hosts.borrow().iter().cloned().collect();
            for host in hosts {
                if let Err(reason) = self.ticket(ticket, &host).await
                    && self.refused.borrow_mut().on_failed(&host, &reason, clock::monotonic())
                {
                    tracing::warn!("when the leader fails, {host} may be out of reach: {reason}");
                }
            }
        }
    }

    /// Gets a ticket for the member at `host`.
    ///
    /// # Errors
    /// Why there is none.
    pub(super) async fn ticket(&self, ticket: &MemberTicket, host: &str) -> Result<Introduction, Box<str>> {
        let (ticket, host) = (ticket.clone(), host.to_owned());
        let begun = self.tickets_asked.run(move || {
            let begun = Introduction::begin(&ticket.client, &ticket.service, &host);
            begun.map_err(|error| error.to_string())
        });
        let asked = async { Ok(begun.await.map_err(|error| format!("there is no ticket: {error}"))??) };
        in_time(asked).await.map_err(|reason| match &*reason {
            TIMED_OUT => "there is no ticket: no KDC answers in time".into(),
            _ => reason,
        })
    }
}

impl Talk<'_> {
    /// Shows a ticket.
    pub(super) async fn show(&mut self, introduction: Introduction) -> Result<(), Box<str>> {
        let refused =
            || "it does not believe our ticket: see its log, and whether its member list names our host".into();
        self.say(Status::Underway, &introduction.ticket).await?;
        let Next::Packet(Status::Underway, offer) = self.next().await? else { return Err(refused()) };
        let choice = introduction.agree(&offer).map_err(|error| error.to_string())?;
        self.say(Status::Underway, &choice).await?;
        match self.next().await? {
            Next::Packet(Status::Done, _) => Ok(()),
            _ => Err(refused()),
        }
    }

    /// Looks whose ticket the other side shows, which has begun with `token`.
    pub(super) async fn judge_ticket(&mut self, reader: &TicketReader, mut token: Vec<u8>) -> Result<(), Box<str>> {
        if token.is_empty() {
            return Err("it logs in with a password, and QuorumServer in our login file is for Kerberos".into());
        }
        let mut exchange = Exchange::default();
        loop {
            let (reader, hosts) = (reader.clone(), self.links.hosts.borrow().clone());
            let judge = move || {
                let answer = match exchange.step(&reader.keytab, &token) {
                    Ok(Answer::Known(peer)) if !names_one_of(&peer, &hosts, reader.is_canonical) => {
                        Err(format!("it is {peer}, which names no host of the member list"))
                    }
                    answer => answer.map_err(|error| error.to_string()),
                };
                (exchange, answer)
            };
            let (next, answer) = self.links.tickets_judged.run(judge).await.map_err(|error| error.to_string())?;
            exchange = next;
            match answer? {
                Answer::Known(_) => return Ok(()),
                Answer::Said(answer) => self.say(Status::Underway, &answer).await?,
            }
            let Next::Packet(_, answer) = self.next().await? else { return Err("it has given up its login".into()) };
            token = answer;
        }
    }
}

/// Whether a principal is that of a service on one of these hosts.
fn names_one_of(principal: &str, hosts: &[Box<str>], is_canonical: bool) -> bool {
    let own = principal.split_once('@').and_then(|(name, _)| name.split_once('/')).map(|(_, host)| host);
    own.is_some_and(|own| {
        hosts
            .iter()
            .any(|host| own.eq_ignore_ascii_case(host) || (is_canonical && own.eq_ignore_ascii_case(&canonical(host))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_names_a_host() {
        let hosts = ["One.Example".into(), "127.0.0.1".into()];
        for (principal, is_member) in [
            ("zk/one.example@REALM", true),
            ("zk/127.0.0.1@REALM", true),
            ("zk/two.example@REALM", false),
            ("one.example@REALM", false),
            ("zk/localhost@REALM", false),
        ] {
            assert_eq!(names_one_of(principal, &hosts, false), is_member, "{principal}");
        }
        assert!(names_one_of("zk/localhost@REALM", &hosts, true));
    }
}
