//! Reads and writes objects of any size, with one part in memory at a time.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};

use rusty_s3::Method;

use crate::{
    client::{Client, Request},
    http::{Reply, malformed, text},
};

/// The size of a range that is downloaded, and of the first parts that are uploaded.
const PART_SIZE: usize = 8 * 1024 * 1024;
/// Uploaded parts grow by [`PART_SIZE`] after this many, so that S3's 10,000 parts hold 1.5 TiB.
const PARTS_PER_SIZE: usize = 250;

/// An object that is read in ranges. Reading fails if the object is replaced meanwhile.
pub struct Download {
    client: Client,
    key: String,
    size: u64,
    etag: Option<String>,
    position: u64,
    /// The bytes from `buffer_start` on.
    buffer: Vec<u8>,
    buffer_start: u64,
}

/// An object that is being written. It appears only with [`Upload::finish`], and dropping it removes its parts.
pub struct Upload {
    client: Client,
    key: String,
    buffer: Vec<u8>,
    /// The id of the multipart upload, while one is open.
    id: Option<String>,
    etags: Vec<String>,
}

impl Download {
    pub fn open(client: &Client, key: &str) -> io::Result<Self> {
        let (size, etag) = client.head(key)?;
        let (client, key) = (client.clone(), key.to_owned());
        Ok(Self { client, key, size, etag, position: 0, buffer: Vec::new(), buffer_start: 0 })
    }

    pub const fn size(&self) -> u64 {
        self.size
    }

    fn fill(&mut self) -> io::Result<()> {
        let size = (self.size - self.position).min(PART_SIZE as u64);
        let range = Some(self.position..self.position + size);
        let request =
            Request { range, reply_size_max: size, ..Request::new(Method::Get, &self.key) };
        let reply = self.client.send(&request)?;
        if reply.header("etag") != self.etag.as_deref() || reply.body.len() as u64 != size {
            return Err(io::Error::other("the object was replaced while it was read"));
        }
        (self.buffer, self.buffer_start) = (reply.body, self.position);
        Ok(())
    }
}

impl Read for Download {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.size {
            return Ok(0);
        }
        if !(self.buffer_start..self.buffer_start + self.buffer.len() as u64)
            .contains(&self.position)
        {
            self.fill()?;
        }
        let size = (&self.buffer[(self.position - self.buffer_start) as usize..]).read(into)?;
        self.position += size as u64;
        Ok(size)
    }
}

impl Seek for Download {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
            SeekFrom::End(offset) => self.size.checked_add_signed(offset),
        };
        self.position = position.ok_or(ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

impl Upload {
    pub fn new(client: &Client, key: &str) -> Self {
        Self {
            client: client.clone(),
            key: key.to_owned(),
            buffer: Vec::new(),
            id: None,
            etags: Vec::new(),
        }
    }

    /// Makes the object appear, in place of any other with its key.
    pub fn finish(mut self) -> io::Result<()> {
        let Some(id) = self.id.clone() else { return self.client.put(&self.key, &self.buffer) };
        self.send_part()?;
        let parts =
            String::from_iter(self.etags.iter().zip(1..).map(|(etag, number): (_, u32)| {
                let etag = etag.replace('&', "&amp;").replace('<', "&lt;");
                format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
            }));
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let reply = self.send(Method::Post, &[("uploadId", &id)], body.as_bytes())?;
        reply.xml("CompleteMultipartUploadResult")?;
        self.id = None;
        Ok(())
    }

    const fn part_size(&self) -> usize {
        PART_SIZE * (1 + self.etags.len() / PARTS_PER_SIZE)
    }

    fn send_part(&mut self) -> io::Result<()> {
        if self.id.is_none() {
            let reply = self.send(Method::Post, &[("uploads", "")], &[])?;
            let xml = reply.xml("InitiateMultipartUploadResult")?;
            self.id = text(xml.root(), "UploadId").map(str::to_owned);
        }
        let (id, number) =
            (self.id.as_deref().ok_or_else(malformed)?, (self.etags.len() + 1).to_string());
        let reply =
            self.send(Method::Put, &[("partNumber", &number), ("uploadId", id)], &self.buffer)?;
        self.etags.push(reply.header("etag").ok_or_else(malformed)?.to_owned());
        self.buffer.clear();
        Ok(())
    }

    fn send(&self, method: Method, query: &[(&str, &str)], body: &[u8]) -> io::Result<Reply> {
        self.client.send(&Request { query, body, ..Request::new(method, &self.key) })
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_size() && !bytes.is_empty() {
            self.send_part()?;
        }
        let size = bytes.len().min(self.part_size() - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..size]);
        Ok(size)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            let _ = self.send(Method::Delete, &[("uploadId", id)], &[]);
        }
    }
}
