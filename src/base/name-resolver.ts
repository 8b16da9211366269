/**
 * NameResolver resolves the host names for all connections that Kvorum opens in a process.
 *
 * `dns.lookup` blocks a thread of libuv, which allows two lookups at once, and cannot be cancelled.
 * If the name server of a failed site is silent, a lookup takes 20 s or so. A dial every 3 s would
 * fill the queue, and no name would resolve any more, for Kvorum or for the service around it.
 *
 * - A name has one lookup in flight, which later callers join. When it is late, they get the last
 *   known addresses.
 * - Lookups run one after the other, so silent names take one thread.
 * - A waiting lookup overtakes if the name server answers a query for its name, so healthy names
 *   do not wait for silent ones. The query needs no thread. Its answer is no substitute for the
 *   lookup, because it ignores /etc/hosts and search domains. For the same reason it can mislead,
 *   so a name whose last lookup was silent does not overtake.
 */
import type * as Dns from 'node:dns';
import type { LookupFunction } from 'node:net';
import { isLoopbackHost } from './hosts.ts';
import type { FoundAddress } from './name-addresses.ts';

export interface NameService {
  /** Resolves a name as the machine does, on a thread. */
  lookup(host: string): Promise<readonly FoundAddress[]>;
  /** Resolves with whether the name server gives any answer for the name. Never rejects. */
  answers(host: string): Promise<boolean>;
  /** Runs `task` after `delayMs`; returns a function that cancels it. */
  after(delayMs: number, task: () => void): () => void;
}

/** How long a lookup waits for its turn before it asks the name server. */
const OVERTAKE_MS = 50;
/** How long callers wait for fresh addresses: the old ones may belong to another machine by now. */
const LATE_MS = 250;
/** A lookup that runs longer has met a time-out of the resolver, which is a second at least. */
const SILENT_MS = 1000;
/** Names whose last lookup is remembered. Agents come and go with their names. */
const MAX_NAMES = 4096;

interface LastLookup {
  /** Null if the name has never resolved, or no longer exists. */
  readonly addresses: readonly FoundAddress[] | null;
  readonly wasSilent: boolean;
  readonly hasFailed: boolean;
}

interface Flight {
  readonly result: Promise<readonly FoundAddress[]>;
  /** Resolves with true when the lookup is late, and with false if it ends before. */
  readonly isLate: Promise<boolean>;
}

export class NameResolver {
  readonly #service: NameService;
  /** The least recent first. */
  readonly #last = new Map<string, LastLookup>();
  readonly #flights = new Map<string, Flight>();
  /** Starts of the lookups that wait for their turn. */
  readonly #queue = new Set<() => void>();
  #running = 0;

  constructor(service: NameService) {
    this.#service = service;
  }

  /** Resolves with at least one address. Rejects as `dns.lookup`. */
  async addressesOf(host: string): Promise<readonly FoundAddress[]> {
    const { result, isLate } = this.#flightOf(host);
    return ((await isLate) ? this.#last.get(host)?.addresses : null) ?? result;
  }

  /** Looks the name up, and resolves with whether that is late. */
  isLate(host: string): Promise<boolean> {
    return this.#flightOf(host).isLate;
  }

  hasAddresses(host: string): boolean {
    return (this.#last.get(host)?.addresses ?? null) !== null;
  }

  /** True if the last lookup has failed, and the addresses of an earlier lookup stand in. */
  isStale(host: string): boolean {
    return this.hasAddresses(host) && this.#last.get(host)!.hasFailed;
  }

  /** The option `lookup` of `net.connect`. */
  readonly lookup: LookupFunction = (host, { all }, done) => {
    this.addressesOf(host).then(
      (found) => (all === true ? done(null, [...found]) : done(null, found[0]!.address, found[0]!.family)),
      // libp2p writes its address into the message, and all dials of a flight get this error.
      ({ message, code }: NodeJS.ErrnoException) =>
        done(Object.assign(new Error(message), code === undefined ? {} : { code }), ''),
    );
  };

  #flightOf(host: string): Flight {
    const running = this.#flights.get(host);
    if (running !== undefined) return running;
    const wasSilent = this.#last.get(host)?.wasSilent ?? false;
    const { promise: result, resolve } = Promise.withResolvers<readonly FoundAddress[]>();
    const late = Promise.withResolvers<boolean>();
    const flight = { result, isLate: late.promise };
    this.#flights.set(host, flight);

    const start = (): void => {
      if (this.#queue.delete(start)) resolve(this.#run(host));
    };
    this.#queue.add(start);
    if (this.#running === 0 || (isLoopbackHost(host) && !wasSilent)) start();
    const overtake = (): void => {
      if (!wasSilent && this.#queue.has(start)) void this.#service.answers(host).then((does) => does && start());
    };
    const timers = [
      this.#service.after(OVERTAKE_MS, overtake),
      this.#service.after(wasSilent ? 0 : LATE_MS, () => late.resolve(true)),
    ];
    const end = (): void => {
      for (const cancel of timers) cancel();
      late.resolve(false);
    };
    result.then(end, end);
    return flight;
  }

  async #run(host: string): Promise<readonly FoundAddress[]> {
    let addresses = this.#last.get(host)?.addresses ?? null;
    let wasSilent = false;
    let hasFailed = false;
    const cancel = this.#service.after(SILENT_MS, () => (wasSilent = true));
    this.#running++;
    try {
      addresses = await this.#service.lookup(host);
    } catch (error) {
      hasFailed = true;
      // Any other error, such as EAI_AGAIN, says nothing about the name.
      if ((error as NodeJS.ErrnoException).code === 'ENOTFOUND') addresses = null;
      if (addresses === null) throw error;
    } finally {
      cancel();
      this.#flights.delete(host);
      this.#last.delete(host);
      this.#last.set(host, { addresses, wasSilent, hasFailed });
      if (this.#last.size > MAX_NAMES) this.#last.delete(this.#last.keys().next().value!);
      if (--this.#running === 0) this.#queue.values().next().value?.();
    }
    return addresses;
  }
}

/** Without an import, which the bundler of a web application would follow. */
function dns(): typeof Dns {
  return process.getBuiltinModule('node:dns');
}

/** The resolver of this process. It needs the modules of Node.js. */
export const NAMES = new NameResolver({
  // With the hints of `net.connect`: no addresses of a family that this machine lacks.
  lookup: async (host) =>
    dns().promises.lookup(host, { all: true, hints: process.platform === 'win32' ? 0 : dns().ADDRCONFIG }),
  async answers(host) {
    try {
      await new (dns().promises.Resolver)({ timeout: SILENT_MS, tries: 1 }).resolve4(host);
      return true;
    } catch (error) {
      return (error as NodeJS.ErrnoException).code !== 'ETIMEOUT';
    }
  },
  after(delayMs, task) {
    const timer = setTimeout(task, delayMs);
    return () => clearTimeout(timer);
  },
});
