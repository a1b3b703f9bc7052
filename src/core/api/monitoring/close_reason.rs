//! Why a node ends a connection. The protocols in `wire` and the net thread choose the reason, and `metrics` counts it.

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)*) => {
        /// The reason for the end of a connection.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum CloseReason {
            $($(#[$doc])* $name,)*
        }

        impl CloseReason {
            pub const ALL: &[CloseReason] = &[$(CloseReason::$name),*];

            /// The reason as the end of a log message: "closed: ...".
            pub fn as_str(self) -> &'static str {
                match self { $(CloseReason::$name => $text,)* }
            }
        }
    };
}

reasons! {
    /// The other side ended its output or sent QUIT, and has all its answers.
    Finished = "the other side has finished";
    /// The socket returned an error, such as a reset.
    Broken = "the socket failed";
    UnknownProtocol = "the first byte begins neither a frame nor a line";
    ReservedProtocol = "the first byte begins TLS on a node without certificates";
    /// A browser may have sent the request for a hostile web page. So no line of it runs.
    Http = "the other side sent an HTTP request";
    /// The frame announces a length beyond the limit, or its content is not a valid message.
    BadFrame = "a frame was malformed";
    LineTooLong = "a line was too long";
    TooSlow = "a frame, line or handshake was not complete in time";
    Unread = "the other side has not read its data for too long";
    /// The unread answers take more than twice the buffer limit of one connection.
    TooMuchUnread = "the unread answers take too much memory";
    BufferBudgetFull = "the buffers of all connections were nearly full, and this connection had one of the largest";
    TooManyConnections = "all connections for clients are taken";
    HelloRefused = "the handshake was refused";
    /// The same peer has connected again, or another process with its id.
    Superseded = "the peer has a newer connection";
    /// The node was removed from the peers, has another address, or belongs to another cluster.
    NotAPeer = "this node has no such peer";
    QueueFull = "too much data waited to be sent to the peer";
    Stopping = "this node is stopping";
    Unauthenticated = "the other side has no valid certificate";
    /// The node has missed messages, or the user has lost its right to them.
    MessagesLost = "the subscriber would miss messages";
    PrefixChanged = "the prefix for Redis has changed while requests were open";
    Dismissed = "this node is removed, or has no leader";
    /// Later requests could overtake the script.
    ScriptInDoubt = "the outcome of a script is unknown";
}
