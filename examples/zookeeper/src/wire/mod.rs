//! ZooKeeper's client protocol: turns packets into requests, and results into packets.

pub mod acl;
pub mod jute;
pub mod request;
pub mod response;

/// ZooKeeper's default for `jute.maxbuffer`.
pub const MAX_PACKET_BYTES: usize = 0xf_ffff;
/// A list of children can exceed the limit of a request, as with ZooKeeper.
pub const MAX_RESPONSE_BYTES: usize = 16 << 20;

pub mod opcode {
    //! The types of the requests that the server implements.

    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const CLOSE: i32 = -11;
}
