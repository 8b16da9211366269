/** StartOver makes a node replace its data, and start again in the same process. */
import type { Store } from '../../../storage/types.ts';
import { copyAddresses } from '../../identity/addresses.ts';
import { commit } from '../../identity/identity.ts';
import type { ResolvedOptions } from '../../options/options.ts';
import { PeerRuntime } from '../../peers/peer-runtime.ts';
import { loadSecret, stageSecret } from '../../records/join-records.ts';

/** Resolves with the next runtime of a node. The port of `former` is closed, and its store open. */
export type Reopen = (former: PeerRuntime, options: ResolvedOptions) => Promise<PeerRuntime>;

export class StartOver extends Error {
  readonly reopen: Reopen;

  /** By default, the node starts without data. */
  constructor(reason: string, reopen: Reopen = reopenAfter(empty)) {
    super(reason);
    this.reopen = reopen;
  }

  /** Throws any other error again. */
  static only(this: void, error: unknown): StartOver {
    if (error instanceof StartOver) return error;
    throw error;
  }
}

/** `replace`: gives the data directory its next content, and closes the store. */
export function reopenAfter(replace: (former: PeerRuntime) => Promise<void>): Reopen {
  return async (former, options) => {
    await replace(former);
    return await PeerRuntime.open(options, former.platform, undefined, former);
  };
}

/** Stages the records that a node needs besides its options. */
export function copySettings(from: Store, to: Store): void {
  const secret = loadSecret(from);
  if (secret !== null) stageSecret(to, secret);
  copyAddresses(from, to);
}

function empty({ options, platform, store: former }: PeerRuntime): Promise<void> {
  return platform.replaceStore!(former, options.dataDir, (store) => {
    copySettings(former, store);
    return commit(store);
  });
}
