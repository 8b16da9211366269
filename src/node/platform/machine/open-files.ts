/**
 * Divides the files that the process may open. A store that cannot open a file writes nothing, and
 * a member that cannot connect leaves the quorum. So callers get only what these two do not need.
 */
import { readFileSync } from 'node:fs';

/** Files of LevelDB (400 tables at most), the log, the value files, and Node.js itself. */
const OWN_FILES = 512;
/** Connections to members and agents, and those that are not admitted yet. */
const PEER_FILES = 1024;
/** 10,000 for streams, and reserves for short calls. */
const HTTP_FILES = 11_000;
const CLIENT_FILES = 10_000;

/** Limits of the numbers of connections. */
export interface FileShares {
  readonly peers: number;
  readonly http: number;
  /** Clients on the peer port. */
  readonly clients: number;
}

/** `limit`: files that the process may open; null for any number. */
export function fileSharesOf(limit: number | null = maxOpenFiles()): FileShares {
  const sockets = limit === null ? Infinity : Math.max(limit - OWN_FILES, Math.floor(limit / 4));
  const peers = Math.min(PEER_FILES, Math.floor(sockets / 4));
  const http = Math.min(HTTP_FILES, Math.floor((sockets - peers) * 0.6));
  return { peers, http, clients: Math.min(CLIENT_FILES, sockets - peers - http) };
}

/** Null if the system does not tell, or has no limit. */
export function maxOpenFiles(): number | null {
  try {
    const limits = readFileSync('/proc/self/limits', 'utf8');
    const [, soft] = /^Max open files\s+(\d+)/m.exec(limits) ?? [];
    return soft === undefined ? null : Number(soft);
  } catch {
    return null;
  }
}
