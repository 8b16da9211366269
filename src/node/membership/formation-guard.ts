/**
 * FormationGuard keeps a node without data from forming a cluster in place of one that exists.
 *
 * A sole first member that has lost its disk looks just like the first node of a new cluster, and
 * its options may name no other node. But the members of its cluster dial its address. So it
 * listens before it forms a cluster. All first members also obey the guard for backups.
 */
import { isLoopbackHost } from '../../base/hosts.ts';
import { KvorumError } from '../../errors.ts';
import { parseAddress } from '../../transport/address.ts';
import { BACKOFF_MAX_MS, DIAL_TIMEOUT_MS, REFUSED_RETRY_MS } from '../../transport/limits.ts';
import type { Hello, PeerCredential } from '../../transport/types.ts';
import { BackupGuard } from '../backup/backup-guard.ts';
import { openRepository } from '../backup/repository/open-repository.ts';
import { MAX_MEMBERS } from '../records/cluster-map.ts';
import type { Environment } from '../platform/env.ts';
import type { ResolvedOptions } from '../options/options.ts';
import { isProvenMember } from './peer-standing.ts';

/** The longest gap between two dials of a member, and a second for the handshake. */
const LISTEN_MS = Math.max(DIAL_TIMEOUT_MS + BACKOFF_MAX_MS, REFUSED_RETRY_MS) + 1000;

export class FormationGuard {
  readonly #options: ResolvedOptions;
  readonly #env: Environment;
  readonly #changed: () => void;
  /** Address → member of a formed cluster that a sole first member has met. */
  readonly #members = new Map<string, Hello>();
  #backups: BackupGuard | null = null;
  #cancelListening: (() => void) | null = null;

  /** `changed`: called when `reason` or `conflict` may have changed. */
  constructor(options: ResolvedOptions, env: Environment, changed: () => void) {
    this.#options = options;
    this.#env = env;
    this.#changed = changed;
  }

  /** Why no cluster may form yet, or null. Before `start`, peers must not count on this node. */
  get reason(): string | null {
    if (this.#cancelListening !== null)
      return `listening for ${LISTEN_MS / 1000} s, to see that no cluster has a member at this address`;
    if (this.#backups !== null) return this.#backups.reason;
    const { backup } = this.#options;
    return backup === null || backup === false ? null : 'the backups are not listed yet';
  }

  /** Addresses of the members that this node has met, at which it can join. */
  get contacts(): readonly string[] {
    return [...this.#members.keys()];
  }

  /** Why this node forms no cluster at all, or null. Later silence of a member changes nothing. */
  get conflict(): KvorumError | null {
    const [member] = this.#members.values();
    if (member === undefined) return null;
    const { name } = this.#options;
    return new KvorumError(
      'ERR_MEMBER_REPLACED',
      `${name} has no data, and forms no cluster, because ${member.name} of cluster ${member.clusterId} dials its address. ` +
        `To keep that cluster, start ${name} with --join ${member.address}, and with --replace ${name} if it is still a ` +
        'member. For a new cluster, use another secret, or stop those members and move their data aside',
    );
  }

  /** Call it when the peer port is open. */
  start(): void {
    const { backup, logger, name } = this.#options;
    if (this.#isSole && mayBeDialled(this.#options)) {
      this.#cancelListening = this.#env.after(LISTEN_MS, () => {
        this.#cancelListening = null;
        this.#changed();
      });
    }
    if (backup === null || backup === false) return;
    this.#backups = new BackupGuard({
      env: this.#env,
      open: (signal) => openRepository(backup.to, signal),
      warn: (message) => logger.warn({ node: name }, message),
      changed: this.#changed,
    });
  }

  stop(): void {
    this.#cancelListening?.();
    this.#backups?.stop();
  }

  /** Takes the Hello of each handshake while this node has no cluster. */
  met(hello: Hello, credential: PeerCredential): void {
    if (!this.#isSole || credential.type !== 'secret') return;
    // The node at this address may have lost its data, too.
    this.#members.delete(hello.address);
    if (!isProvenMember(hello, credential) || this.#members.size >= MAX_MEMBERS) return;
    this.#members.set(hello.address, hello);
    this.#changed();
  }

  get #isSole(): boolean {
    return Object.keys(this.#options.initialCluster).length === 1;
  }
}

/** False for a node that no cluster can know, and for that of a developer, which starts at once. */
function mayBeDialled({ advertise, join, listen, secret }: ResolvedOptions): boolean {
  if (secret === null || listen === null || parseAddress(listen).port === 0) return false;
  return join !== null || [listen, advertise ?? listen].some((address) => !isLoopbackHost(parseAddress(address).host));
}
