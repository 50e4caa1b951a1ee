//! Arbitrary bytes as an ACL file, and as the form in which nodes exchange one.

use base::record::fields::{Body, Fields};
use data::acl::AclFile;

/// The users of an accepted file must survive ACL SAVE, and the way to another node.
pub fn acl_file(bytes: &[u8]) {
    let parse = |text: &str| AclFile::parse(text, |path| Ok(path.into()));
    let _ = AclFile::decode(&mut Fields::of(bytes));
    let file = match parse(&String::from_utf8_lossy(bytes)) {
        Ok(file) => file,
        Err(why) => {
            return assert!(why.starts_with("line ") && !why.contains(char::is_control), "{why:?}");
        }
    };
    let mut encoded = Vec::new();
    file.encode(Body::of(&mut encoded));
    let received = AclFile::decode(&mut Fields::of(&encoded)).expect("a node reads what it sends");
    assert!(received.digest() == file.digest() && received.users().eq(file.users()));

    let lines =
        file.users().flat_map(|(name, rules)| [b"user ", name, b" ", rules, b"\n"].concat());
    match parse(&String::from_utf8(lines.collect()).expect("the file was text")) {
        Ok(saved) => assert!(saved.users().eq(file.users())),
        // A hash is longer than most passwords.
        Err(why) => assert!(why.contains("is longer than"), "{why}"),
    }
}
