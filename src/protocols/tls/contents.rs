//! Sorts the blocks of all files by their use. Each block takes effect, is an error, or gets a sentence in `unused`.
//!
//! | block | in the file of | result |
//! |---|---|---|
//! | certificate | the certificate, or authorities | takes effect |
//! | first key | the key | takes effect |
//! | revocation list | anything | takes effect |
//! | copy of a block that takes effect | anything | none: one file may serve for several options |
//! | unknown data | revocation lists | error, because the data may be a list |
//! | any other | anything | reported |

use std::fmt::{self, Display};
use std::path::PathBuf;

use super::CertificateError;
use super::files::{OwnFiles, PemFile, PemFiles};
use super::pem::{Block, BlockKind};

/// The start of a block, for messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BlockLocation {
    pub path: PathBuf,
    line: usize,
}

impl Display for BlockLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, line {}", self.path.display(), self.line)
    }
}

impl BlockLocation {
    pub fn error(&self, why: impl Display) -> CertificateError {
        CertificateError::new(self, why)
    }
}

#[derive(Clone)]
pub(super) struct Item {
    pub location: BlockLocation,
    pub block: Block,
}

pub(super) struct Contents {
    /// The own certificate, then its intermediate authorities.
    pub chain: Vec<Item>,
    /// `None` with an empty chain.
    pub key: Option<Item>,
    /// Empty, unless the node has a separate certificate for dialing.
    pub dialing_chain: Vec<Item>,
    pub dialing_key: Option<Item>,
    pub node_authorities: Vec<Item>,
    pub client_authorities: Vec<Item>,
    pub lists: Vec<Item>,
    pub unused: Vec<String>,
}

impl Contents {
    pub fn new(files: &PemFiles) -> Result<Contents, CertificateError> {
        let mut all = Vec::new();
        let mut take = |file: &PemFile, kind| {
            let items = items_of(file, kind)?;
            all.extend(items.iter().cloned());
            Ok::<Vec<Item>, CertificateError>(items.into_iter().filter(|item| item.block.kind == kind).collect())
        };
        let mut take_own = |own: &Option<OwnFiles>| -> Result<_, CertificateError> {
            let Some(own) = own else { return Ok((Vec::new(), None)) };
            Ok((take(&own.certificate, BlockKind::Certificate)?, Some(take(&own.key, BlockKind::Key)?.remove(0))))
        };
        let (chain, key) = take_own(&files.own)?;
        let (dialing_chain, dialing_key) = take_own(&files.dialing)?;
        let node_authorities = files.authority.as_ref().map(|file| take(file, BlockKind::Certificate));
        let node_authorities = node_authorities.transpose()?.unwrap_or_default();
        let client_authorities = files.client_authority.as_ref().map(|file| take(file, BlockKind::Certificate));
        let client_authorities = client_authorities.transpose()?.unwrap_or_default();
        if let Some(file) = &files.revocations {
            take(file, BlockKind::List)?;
        }
        all.sort_by(|one, other| {
            (&one.location.path, one.location.line).cmp(&(&other.location.path, other.location.line))
        });
        all.dedup_by(|one, other| one.location == other.location && one.block.der == other.block.der);
        let (lists, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|item| item.block.kind == BlockKind::List);
        let own = || chain.iter().chain(&key).chain(&dialing_chain).chain(&dialing_key);
        let used = || own().chain(&node_authorities).chain(&client_authorities);
        let unused = others.iter().filter(|item| used().all(|used| used.block.der != item.block.der));
        let unused = unused.filter_map(about_unused).collect();
        Ok(Contents { chain, key, dialing_chain, dialing_key, node_authorities, client_authorities, lists, unused })
    }

    pub fn certificates(&self) -> impl Iterator<Item = &Item> {
        self.chain.iter().chain(&self.dialing_chain).chain(&self.node_authorities).chain(&self.client_authorities)
    }
}

/// The lists of a file in DER or PEM.
pub(super) fn lists_of(file: &PemFile) -> Result<Vec<Item>, CertificateError> {
    match file.der_list() {
        Some(block) => Ok(vec![Item { location: BlockLocation { path: file.path.clone(), line: block.line }, block }]),
        None => items_of_kind(file, BlockKind::List),
    }
}

/// At least one block.
pub(super) fn items_of_kind(file: &PemFile, kind: BlockKind) -> Result<Vec<Item>, CertificateError> {
    Ok(items_of(file, kind)?.into_iter().filter(|item| item.block.kind == kind).collect())
}

/// All blocks of a file. At least one of them is of the `required` kind.
fn items_of(file: &PemFile, required: BlockKind) -> Result<Vec<Item>, CertificateError> {
    let blocks = file.blocks()?;
    let first = |kind| blocks.iter().find(|block| block.kind == kind);
    let location = |block: &Block| BlockLocation { path: file.path.clone(), line: block.line };
    if let Some(block) = first(BlockKind::Unknown).filter(|_| required == BlockKind::List) {
        return Err(location(block).error(
            "this is no revocation list in the PEM format; openssl crl -inform DER converts DER, and the output of \
             cfssl gencrl after base64 -d",
        ));
    }
    if first(required).is_some() {
        return Ok(blocks.into_iter().map(|block| Item { location: location(&block), block }).collect());
    }
    if required == BlockKind::Key && first(BlockKind::EncryptedKey).is_some() {
        return Err(file.error("it has a passphrase; remove that with openssl pkey"));
    }
    let name = name_of(required).expect("each file is for certificates, a key or lists");
    Err(match blocks.iter().find_map(|block| name_of(block.kind)) {
        Some(found) => file.error(format_args!("it has a {found}, but no {name}; are two files swapped?")),
        None => file.error(format_args!("it has no {name} in the PEM format; openssl converts DER and PKCS #12")),
    })
}

fn name_of(kind: BlockKind) -> Option<&'static str> {
    match kind {
        BlockKind::Certificate => Some("certificate"),
        BlockKind::Key | BlockKind::EncryptedKey => Some("private key"),
        BlockKind::List => Some("revocation list"),
        BlockKind::Curve | BlockKind::Commented | BlockKind::Unknown => None,
    }
}

fn about_unused(item: &Item) -> Option<String> {
    let why = match item.block.kind {
        BlockKind::Curve | BlockKind::List => return None,
        BlockKind::Certificate => "this certificate has no effect in this file; move it or remove it",
        BlockKind::Key | BlockKind::EncryptedKey => {
            "this key has no effect, because only the first key of the key file counts; remove it"
        }
        BlockKind::Commented => "this block has no effect, because text precedes BEGIN; remove the text or the block",
        BlockKind::Unknown => {
            "this data has no effect, because it is no certificate, key or list in the PEM format; convert it or remove it"
        }
    };
    Some(format!("{}: {why}", item.location))
}
