//! The part of a loop's admission window that a request holds. It travels with the request, and returns with the reply.

/// A class of requests with a window and a queue of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RequestClass {
    KeepAlives,
    /// The reads that a loop does not answer itself.
    Reads,
    Writes,
    Scripts,
}

impl RequestClass {
    /// In the order of their admission.
    pub const ALL: [RequestClass; 4] =
        [RequestClass::KeepAlives, RequestClass::Reads, RequestClass::Writes, RequestClass::Scripts];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Charge {
    pub class: RequestClass,
    /// The cost in the window of the request's class, and in its allowance for small requests.
    pub regular: u32,
    pub express: u16,
    /// The number of its parts whose delay sizes the window.
    pub timed: u8,
}

impl Charge {
    /// The request holds no part of a window. This is the least charge.
    pub const NONE: Charge = Charge { class: RequestClass::ALL[0], regular: 0, express: 0, timed: 0 };

    /// Another request of the same class joins this one.
    #[inline]
    pub fn merge(&mut self, other: Charge) {
        debug_assert_eq!(self.class, other.class);
        self.regular += other.regular;
        self.express += other.express;
        self.timed += other.timed;
    }
}
