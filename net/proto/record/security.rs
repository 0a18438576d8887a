//! Authentication records: auth packets, SASL tokens and whoAmI.

use std::borrow::Cow;

use crate::jute::records;

records! {
    /// Adds an identity to this connection.
    AuthPacket<'a> {
        /// Always 0, and ignored.
        auth_type: i32,
        /// The authentication scheme, which selects the provider.
        scheme: Option<Cow<'a, str>>,
        /// The credentials, such as `user:password`.
        auth: Option<&'a [u8]>,
    }

    /// One step of a SASL exchange.
    SaslRequest<'a> {
        /// The client's token.
        token: Option<&'a [u8]>,
    }

    /// The response to `SaslRequest`.
    SaslResponse<'a> {
        /// The server's token, null when it has none.
        token: Option<&'a [u8]>,
    }

    /// One identity of a connection.
    ClientInfo<'a> {
        /// The authentication scheme, such as `digest`.
        auth_scheme: Cow<'a, str>,
        /// The user name, without any secret.
        user: Cow<'a, str>,
    }

    /// The response to whoAmI.
    WhoAmIResponse<'a> {
        /// The connection's identities, unordered.
        client_info: Vec<ClientInfo<'a>>,
    }
}
