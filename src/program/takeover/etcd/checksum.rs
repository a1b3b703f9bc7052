//! CRC-32C, the checksum of etcd's log. raftkv's own files use another polynomial.

const POLYNOMIAL: u32 = 0x82f6_3b78;

/// `TABLES[n]` has the checksum of each byte that `n` zeros follow. So the look-ups for 16 bytes don't wait for each other.
static TABLES: [[u32; 256]; 16] = {
    let mut tables = [[0; 256]; 16];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte as u32;
        let mut bit = 0;
        while bit < 8 * tables.len() {
            crc = (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
};

/// Continues the checksum `previous`, which is 0 at the beginning.
pub(super) fn crc32c(previous: u32, bytes: &[u8]) -> u32 {
    let (blocks, rest) = bytes.as_chunks::<16>();
    let mut crc = !previous;
    for block in blocks {
        let block = u128::from_le_bytes(*block);
        let later =
            of_word((block >> 32) as u32, 8) ^ of_word((block >> 64) as u32, 4) ^ of_word((block >> 96) as u32, 0);
        crc = of_word(block as u32 ^ crc, 12) ^ later;
    }
    !rest.iter().fold(crc, |crc, byte| TABLES[0][usize::from(crc as u8 ^ byte)] ^ (crc >> 8))
}

/// The share of four bytes that `following` further bytes follow.
#[inline(always)]
fn of_word(word: u32, following: usize) -> u32 {
    let [first, second, third, fourth] = word.to_le_bytes();
    TABLES[following + 3][first as usize]
        ^ TABLES[following + 2][second as usize]
        ^ TABLES[following + 1][third as usize]
        ^ TABLES[following][fourth as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_parts_give_the_standard_check_value() {
        assert_eq!(crc32c(crc32c(0, b"1234"), b"56789"), 0xe306_9283);
    }

    #[test]
    fn whole_blocks_give_the_checksum_of_single_bytes() {
        let bytes = Vec::from_iter((0..300_u32).map(|number| (number * 167) as u8));
        for length in 0..bytes.len() {
            assert_eq!(crc32c(7, &bytes[..length]), bytes[..length].chunks(1).fold(7, crc32c), "{length} bytes");
        }
    }
}
