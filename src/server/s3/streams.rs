//! Reads and writes objects of any size, with one part in memory at a time.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom};

use rusty_s3::Method;

use crate::{
    client::{Client, Request},
    http::{Reply, malformed, text},
};

/// The size of a range that is downloaded, and the least size of a part that is uploaded.
const PART_SIZE: u64 = 8 * 1024 * 1024;
/// The most parts that S3 allows.
const PARTS_MAX: u64 = 10_000;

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

/// A file that is being uploaded. It appears only with [`Upload::finish`], and dropping it removes its parts.
pub struct Upload<F> {
    client: Client,
    key: String,
    file: F,
    size: u64,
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
        let size = (self.size - self.position).min(PART_SIZE);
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

impl<F: Read + Seek> Upload<F> {
    /// Sends the parts of a large file. All but the last have the same size, which Cloudflare's R2 demands.
    pub fn begin(client: &Client, key: &str, mut file: F) -> io::Result<Self> {
        let size = file.seek(SeekFrom::End(0))?;
        let (client, key) = (client.clone(), key.to_owned());
        let mut upload = Self { client, key, file, size, id: None, etags: Vec::new() };
        if size > PART_SIZE {
            upload.send_parts()?;
        }
        Ok(upload)
    }

    /// Makes the object appear, in place of any other with its key.
    pub fn finish(mut self) -> io::Result<()> {
        let Some(id) = self.id.clone() else {
            let bytes = self.read_part(0, PART_SIZE)?;
            return self.client.put(&self.key, &bytes);
        };
        let parts =
            String::from_iter(self.etags.iter().zip(1..).map(|(etag, number): (_, u32)| {
                let etag = etag.replace('&', "&amp;").replace('<', "&lt;");
                format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
            }));
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let reply = self.send(Method::Post, &[("uploadId", &id)], body.as_bytes());
        let outcome = reply.and_then(|reply| reply.xml("CompleteMultipartUploadResult").map(drop));
        // If the reply to a completion is lost, its repetition finds no upload any more.
        if let Err(error) = outcome
            && !self.is_stored().unwrap_or(false)
        {
            return Err(error);
        }
        self.id = None;
        Ok(())
    }

    fn send_parts(&mut self) -> io::Result<()> {
        let reply = self.send(Method::Post, &[("uploads", "")], &[])?;
        let xml = reply.xml("InitiateMultipartUploadResult")?;
        let id = text(xml.root(), "UploadId").ok_or_else(malformed)?;
        self.id = Some(id.to_owned());
        let part_size = self.size.div_ceil(PARTS_MAX).next_multiple_of(PART_SIZE);
        for index in 0..self.size.div_ceil(part_size) {
            let (bytes, number) = (self.read_part(index, part_size)?, (index + 1).to_string());
            let reply =
                self.send(Method::Put, &[("partNumber", &number), ("uploadId", id)], &bytes)?;
            self.etags.push(reply.header("etag").ok_or_else(malformed)?.to_owned());
        }
        Ok(())
    }

    /// Whether the object has the bytes of the file. Servers compute ETags in different ways, so it is read back.
    fn is_stored(&mut self) -> io::Result<bool> {
        let mut download = Download::open(&self.client, &self.key)?;
        if download.size != self.size {
            return Ok(false);
        }
        for index in 0..self.size.div_ceil(PART_SIZE) {
            download.position = index * PART_SIZE;
            download.fill()?;
            if download.buffer != self.read_part(index, PART_SIZE)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn read_part(&mut self, index: u64, part_size: u64) -> io::Result<Vec<u8>> {
        let start = self.file.seek(SeekFrom::Start(index * part_size))?;
        let mut bytes = vec![0; part_size.min(self.size - start) as usize];
        self.file.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}

impl<F> Upload<F> {
    fn send(&self, method: Method, query: &[(&str, &str)], body: &[u8]) -> io::Result<Reply> {
        self.client.send(&Request { query, body, ..Request::new(method, &self.key) })
    }
}

impl<F> Drop for Upload<F> {
    fn drop(&mut self) {
        if let Some(id) = &self.id {
            let _ = self.send(Method::Delete, &[("uploadId", id)], &[]);
        }
    }
}
