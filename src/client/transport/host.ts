/**
 * Node or agent in the process of a client. It takes part in gossip, so it knows early which
 * members are healthy.
 */
export interface Host {
  /** Decimal. */
  readonly id: string;
  /**
   * Health of a node or agent by its id, at once and from the host's own knowledge; null if it is
   * unknown.
   */
  healthOf(id: string): Health | null;
  readonly dht?: HostDht | undefined;
}

/** The call of the DHT that a picker makes. */
export interface HostDht {
  providers(
    name: string,
    options: { readonly signal: AbortSignal },
  ): Promise<{ readonly records: readonly { readonly value: Uint8Array; readonly seq: number }[] }>;
}

/**
 * `suspect`: the member has not answered lately. `unreachable`: it has left, or is considered dead.
 */
export type Health = 'alive' | 'suspect' | 'unreachable';
