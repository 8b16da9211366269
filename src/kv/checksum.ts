/** Returns the checksum that a record of the state machine has after its format byte. */
export function storedChecksum(record: Uint8Array): number {
  return ((record[1]! << 24) | (record[2]! << 16) | (record[3]! << 8) | record[4]!) >>> 0;
}
