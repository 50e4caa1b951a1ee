//! A blocking client for S3 and compatible object stores. `rusty-s3` signs the requests, and `ureq` sends them.
//!
//! The client is configured by the usual `AWS_*` variables (`docs/reference/archive.md#the-s3-client`). It never asks
//! EC2's instance metadata service, and it follows no redirects.
//!
//! Errors are [`std::io::Error`]s, whose kind is `NotFound` for a missing object, `PermissionDenied` for a refused
//! login, and `StorageFull` for a full store. They contain no credentials. So of a server's reply they have only the
//! status and the error code, because its message may quote the request.

mod address;
mod client;
mod http;
mod login;
mod proxy;
mod streams;
#[cfg(test)]
mod tests;

pub use address::Address;
pub use client::{Client, Listing, Object, Retries};
pub use streams::{Download, Upload};
