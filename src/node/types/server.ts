/** The part of the HTTP server that a node uses. */

/** Server for a node's API. The node closes it. */
export interface NodeServer {
  readonly url: string;
  /** Null without TLS. */
  readonly secureUrl: string | null;
  /** Returns why the server refuses every caller on another machine, or null. */
  problem(): string | null;
  stopAccepting(): void;
  close(options: { drainTimeoutMs: number }): Promise<void>;
}
