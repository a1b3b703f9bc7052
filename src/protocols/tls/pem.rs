//! Splits a file into its PEM blocks. Pure.
//!
//! The parser of rustls skips all text that it does not understand, so a revocation could vanish. This parser returns
//! everything that looks like data. It skips only comments, such as the output of `openssl x509 -text`.

use raftkv_base::text::decode_file;
use rustls::pki_types::pem::{PemObject, SectionKind};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const LINE_CHARACTERS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum BlockKind {
    Certificate,
    Key,
    List,
    EncryptedKey,
    /// `openssl ecparam` writes the name of the curve before the key, which repeats that name.
    Curve,
    /// Other text precedes the BEGIN marker on its line. People disable a block in this way.
    Commented,
    /// A block with another label, or data outside of any block.
    Unknown,
}

#[derive(Clone)]
#[doc(hidden)]
pub struct Block {
    pub kind: BlockKind,
    /// The number of the first line, from 1.
    pub line: usize,
    /// The block in the strict form that all parsers read. Empty, unless it is a certificate, a key or a list.
    pub text: String,
    pub der: Vec<u8>,
}

/// A block that starts and can't be read. The sentence quotes nothing, because the block may be a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("its PEM text is damaged or incomplete in the block at line {0}")]
#[doc(hidden)]
pub struct DamagedBlock(usize);

/// The text of a PEM file. Blocks are ASCII, so they stay readable beside comments or blocks in any other encoding.
#[doc(hidden)]
pub fn pem_text(content: &[u8]) -> String {
    // `cat` can append ASCII to UTF-16. The decoder would turn the second part into other characters.
    let is_mixed = content.contains(&0) && content.split(|byte| *byte == 0).any(|run| run.len() >= LINE_CHARACTERS);
    decode_file(content).ok().filter(|_| !is_mixed).unwrap_or_else(|| {
        let ascii: Vec<u8> = content.iter().copied().filter(|byte| (1..128).contains(byte)).collect();
        decode_file(&ascii).expect("ASCII without zeros is text")
    })
}

#[doc(hidden)]
pub fn pem_blocks(text: &str) -> Result<Vec<Block>, DamagedBlock> {
    // This drops byte-order marks within a line, and the spaces that web pages add.
    let text: String = text.chars().filter(char::is_ascii).collect();
    let mut parts = text.split(BEGIN);
    let mut outside = parts.next().unwrap_or_default();
    let (mut blocks, mut line) = (Vec::new(), 1);
    for part in parts {
        blocks.extend(stray_data(outside, line));
        line += outside.matches('\n').count();
        let prefix = outside.rsplit('\n').next().unwrap_or_default().trim();
        let (block, rest) = read_block(prefix, part, line)?;
        blocks.push(block);
        line += part[..part.len() - rest.len()].matches('\n').count();
        outside = rest;
    }
    blocks.extend(stray_data(outside, line));
    Ok(blocks)
}

/// `part` follows a BEGIN marker, and `prefix` precedes the marker on its line. Also returns the text after the block.
fn read_block<'a>(prefix: &str, part: &'a str, line: usize) -> Result<(Block, &'a str), DamagedBlock> {
    let pieces = part.split_once(DASHES).and_then(|(label, after)| {
        let (body, rest) = after.split_once(&format!("{END}{label}{DASHES}"))?;
        Some((label, body, rest))
    });
    let block = pieces.and_then(|(label, body, _)| Block::decode(label, body, line));
    let rest = pieces.map_or(part, |(.., rest)| rest);
    // A prefix must not give trust to an authority, and must not hide a revocation.
    let block = match block {
        Some(block) if prefix.is_empty() || block.kind == BlockKind::List => block,
        None if prefix.is_empty() || (part.starts_with("X509 CRL") && !prefix.starts_with('#')) => {
            return Err(DamagedBlock(line));
        }
        _ => Block::without_content(BlockKind::Commented, line),
    };
    Ok((block, rest))
}

/// Finds DER, base64 of DER, or the rest of a block in the text between blocks.
fn stray_data(outside: &str, first_line: usize) -> Option<Block> {
    let is_base64 = |word: &str| {
        word.len() >= LINE_CHARACTERS && ["MI", "LS0tLS1CRUdJT"].iter().any(|start| word.starts_with(start))
    };
    let is_data = |line: &str| {
        let mut words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"+/".contains(c));
        // These bytes are the tags of DER for numbers, bit strings and identifiers.
        line.contains(['\x02', '\x03', '\x06']) || line.contains(END) || words.any(is_base64)
    };
    let offset = outside.lines().position(is_data)?;
    Some(Block::without_content(BlockKind::Unknown, first_line + offset))
}

impl Block {
    fn without_content(kind: BlockKind, line: usize) -> Block {
        Block { kind, line, text: String::new(), der: Vec::new() }
    }

    fn decode(label: &str, body: &str, line: usize) -> Option<Block> {
        if label == "ENCRYPTED PRIVATE KEY" || body.contains(",ENCRYPTED") {
            return Some(Block::without_content(BlockKind::EncryptedKey, line));
        }
        let (kind, label) = match label {
            "CERTIFICATE" => (BlockKind::Certificate, label),
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => (BlockKind::Key, label),
            // etcd takes each such label, for example `ECDSA PRIVATE KEY`.
            _ if label.ends_with(" PRIVATE KEY") => (BlockKind::Key, "PRIVATE KEY"),
            "X509 CRL" => (BlockKind::List, label),
            "EC PARAMETERS" => return Some(Block::without_content(BlockKind::Curve, line)),
            _ => return Some(Block::without_content(BlockKind::Unknown, line)),
        };
        // Another marker within the body would end the block early.
        if body.contains('-') {
            return None;
        }
        let base64: Vec<char> = body.chars().filter(|c| !c.is_whitespace()).collect();
        let lines: String = base64.chunks(LINE_CHARACTERS).flat_map(|line| line.iter().chain(&['\n'])).collect();
        let text = format!("{BEGIN}{label}{DASHES}\n{lines}{END}{label}{DASHES}\n");
        let (_, der) = <(SectionKind, Vec<u8>)>::from_pem_slice(text.as_bytes()).ok()?;
        Some(Block { kind, line, text, der })
    }
}

#[cfg(test)]
mod tests {
    use super::BlockKind::{Certificate, Commented, List, Unknown};
    use super::*;

    const BODY: &str = "MIIBAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

    fn block(label: &str) -> String {
        format!("-----BEGIN {label}-----\n{BODY}\n-----END {label}-----\n")
    }

    fn kinds(content: impl AsRef<[u8]>) -> Result<Vec<BlockKind>, DamagedBlock> {
        Ok(pem_blocks(&pem_text(content.as_ref()))?.iter().map(|block| block.kind).collect())
    }

    #[test]
    fn two_blocks_are_found_in_all_pairs_of_forms() {
        let list = block("X509 CRL");
        let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        let forms: [Vec<u8>; 12] = [
            list.clone().into(),
            format!("{list}\n").into(),
            list.trim_end().into(),
            list.replace('\n', "\r").into(),
            list.replace('\n', " ").into(),
            list.replace('\n', "\n\t ").into(),
            format!("\u{feff}{}", list.trim_end()).into(),
            format!("{list}# a comment without a line end").into(),
            [b"Issuer: M\xfcller\n", list.as_bytes()].concat(),
            format!("Issuer: \u{150}\n{list}").into(),
            wide(&list),
            wide(&format!("\u{feff}{}", list.replace('\n', "\r\n"))),
        ];
        for (first, one) in forms.iter().enumerate() {
            for (second, other) in forms.iter().enumerate() {
                assert_eq!(kinds([&one[..], other].concat()), Ok(vec![List, List]), "{first} {second}");
            }
        }
    }

    #[test]
    fn no_part_of_a_block_passes_as_a_comment() {
        let list = block("X509 CRL");
        let cut = list.replace("-----END X509 CRL-----", "");
        assert_eq!(kinds(format!("{list}{cut}{list}")), Err(DamagedBlock(4)));
        assert_eq!(kinds(format!("text {cut}")), Err(DamagedBlock(1)));
        assert_eq!(kinds(list.replace("MIIB", "MI!B")), Err(DamagedBlock(1)));
        for rest in [&list[1..], &list[40..], BODY, "0\x10\x02\x01\x01", &list.replace('-', "\u{2013}"), &block("CRL")]
        {
            assert_eq!(kinds(format!("{list}{rest}")), Ok(vec![List, Unknown]), "{rest}");
        }
    }

    #[test]
    fn a_commented_authority_gets_no_trust() {
        let certificate = block("CERTIFICATE");
        for commented in [format!("# {certificate}"), certificate.lines().flat_map(|line| ["#", line, "\n"]).collect()]
        {
            assert_eq!(kinds(commented + &certificate), Ok(vec![Commented, Certificate]));
        }
    }
}
