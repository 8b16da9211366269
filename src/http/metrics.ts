/** HTTP metrics. */
import { Histogram, type Registry } from 'prom-client';

import { warnAfterMs, type CredentialEnd } from '../base/credential-ends.ts';
import { LiveMetrics } from '../base/live-metrics.ts';

const DURATIONS = 'kvorum_http_request_duration_seconds';

/** Upper bounds of the duration histogram, in seconds. */
const BUCKETS = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60];

/**
 * Route label of requests without a route: unknown paths, and requests that could not be parsed.
 */
export const NO_ROUTE = '(none)';

/** Status in the metrics if the client has disconnected before the answer. It is never sent. */
export const STATUS_HUNG_UP = 499;

/**
 * Statuses of refused callers. Their series begin at 0, because Prometheus sees an increase only
 * from a value that it has scraped.
 */
const REFUSED_STATUSES = ['401', '403'];

/** The counts of one route. */
export class RouteMetrics {
  readonly labels: { readonly method: string; readonly route: string };
  /** Number of responses, by status. */
  readonly counts = new Map<number, number>();
  readonly #durations: Histogram;

  constructor(method: string, route: string, durations: Histogram) {
    this.labels = { method, route };
    this.#durations = durations;
  }

  record(status: number, seconds: number): void {
    this.counts.set(status, (this.counts.get(status) ?? 0) + 1);
    this.#durations.observe({ ...this.labels, status: String(status) }, seconds);
  }
}

export type ShedReason =
  | 'requests'
  | 'streams'
  | 'watches'
  | 'waiters'
  | 'event_loop'
  | 'body_bytes'
  | 'connections'
  | 'closing';

/** Values of the gauges at the time of a scrape. */
export interface Levels {
  readonly inflightRequests: number;
  readonly queuedRequests: number;
  readonly inflightBodyBytes: number;
  readonly connections: number;
  readonly streams: number;
  readonly eventLoopDelayMs: number;
  readonly auditLost: number;
  readonly tls: TlsState | null;
  readonly listeners: Listeners;
}

/** State of the TLS certificate. */
export interface TlsState {
  /** Expiry time, in milliseconds since the epoch. */
  readonly notAfterMs: number;
  /** The files have another certificate or key, which cannot be used. */
  readonly isReplacementRefused: boolean;
  readonly ends: readonly CredentialEnd[];
}

export interface CredentialState {
  readonly credentialEnds: () => readonly CredentialEnd[];
  readonly isOpenToAnonymous: () => boolean;
}

/** Whether other machines can connect to each listener of the API. */
export type Listeners = ReadonlyMap<'http' | 'https', boolean>;

export class HttpMetrics {
  readonly #routes: RouteMetrics[] = [];
  readonly #shed: Record<ShedReason, number> = {
    requests: 0,
    streams: 0,
    watches: 0,
    waiters: 0,
    event_loop: 0,
    body_bytes: 0,
    connections: 0,
    closing: 0,
  };
  readonly #registry: Registry;
  readonly #live: LiveMetrics;
  readonly #durations: Histogram;
  readonly none: RouteMetrics;

  constructor(registry: Registry, levels: () => Levels, credentials: CredentialState) {
    this.#registry = registry;
    this.#live = new LiveMetrics(registry);
    this.#durations = new Histogram({
      name: DURATIONS,
      help: 'Time to answer a request, by route and status',
      labelNames: ['method', 'route', 'status'],
      buckets: BUCKETS,
      registers: [registry],
    });
    this.none = this.of({ method: '', path: NO_ROUTE });
    this.#register(levels);
    this.#registerCredentials(credentials);
  }

  of(route: { readonly method: string; readonly path: string }): RouteMetrics {
    const metrics = new RouteMetrics(route.method, route.path, this.#durations);
    this.#routes.push(metrics);
    return metrics;
  }

  shed(reason: ShedReason): void {
    this.#shed[reason]++;
  }

  /** Removes the metrics from the registry, which may outlive this server. */
  close(): void {
    for (const name of [...this.#live.names, DURATIONS]) this.#registry.removeSingleMetric(name);
  }

  #registerCredentials({ credentialEnds, isOpenToAnonymous }: CredentialState): void {
    const metrics = this.#live;
    const gauge = (name: string, help: string, msOf: (end: CredentialEnd) => number | undefined): void => {
      metrics.gauges(name, help, ['kind', 'name'], (report) => {
        for (const end of credentialEnds()) {
          const ms = msOf(end);
          if (ms !== undefined) report({ kind: end.kind, name: end.name }, ms / 1000);
        }
      });
    };
    const time = 'Time in seconds since 1970';
    gauge(
      'kvorum_credential_not_after_seconds',
      `${time} at which a credential expires, by kind: certificate or authority (the name is the subject), ` +
        'token or client_certificate (the name is the principal)',
      (end) => end.notAfterMs,
    );
    gauge('kvorum_credential_warn_after_seconds', `${time} from which a credential must be renewed`, warnAfterMs);
    gauge(
      'kvorum_credential_idle_seconds',
      'Time since a caller has used a token or client certificate at this node',
      (end) => end.idleMs,
    );
    metrics.gauge(
      'kvorum_http_open_to_anonymous',
      '1 if the node has no HTTP token, and the enforced policy lets callers without a token write all keys or ' +
        'remove members',
      () => Number(isOpenToAnonymous()),
    );
  }

  #register(levels: () => Levels): void {
    const metrics = this.#live;
    const routes = this.#routes;
    const shed = this.#shed;
    const gauge = (suffix: string, help: string, read: (levels: Levels) => number): void =>
      metrics.gauge(`kvorum_http_${suffix}`, help, () => read(levels()));
    gauge(
      'inflight_requests',
      'Requests being answered, with the calls that wait for a lock',
      (now) => now.inflightRequests,
    );
    gauge('queued_requests', 'Requests and streams that wait because a limit is reached', (now) => now.queuedRequests);
    gauge('inflight_body_bytes', 'Bytes of request bodies in memory', (now) => now.inflightBodyBytes);
    gauge('connections', 'Open connections', (now) => now.connections);
    gauge('streams', 'Open streams of events', (now) => now.streams);
    gauge('event_loop_delay_seconds', 'Last measured delay of the event loop', (now) => now.eventLoopDelayMs / 1000);

    metrics.total(
      'kvorum_audit_lost_total',
      'Events that could not be written to the audit log',
      () => levels().auditLost,
    );
    metrics.gauges(
      'kvorum_tls_not_after_seconds',
      'Time at which the TLS certificate expires, in seconds since 1970; absent without TLS',
      ['listener'],
      (report) => {
        const { tls } = levels();
        // Without TLS there is no series, which would look like an expired certificate.
        if (tls !== null) report({ listener: 'http' }, tls.notAfterMs / 1000);
      },
    );
    metrics.gauges(
      'kvorum_tls_replacement_refused',
      '1 if the certificate was replaced by one that cannot be used, so the former one stays; absent without TLS',
      ['listener'],
      (report) => {
        const { tls } = levels();
        if (tls !== null) report({ listener: 'http' }, tls.isReplacementRefused ? 1 : 0);
      },
    );
    metrics.gauges(
      'kvorum_http_beyond_loopback',
      '1 if other machines can connect to this listener, by protocol: http, https',
      ['protocol'],
      (report) => {
        for (const [protocol, isOpen] of levels().listeners) report({ protocol }, isOpen ? 1 : 0);
      },
    );
    metrics.totals(
      'kvorum_http_shed_total',
      'Requests refused and connections closed at a limit, by reason: requests, streams, watches, waiters, ' +
        'event_loop, body_bytes, connections, closing',
      ['reason'],
      (report) => {
        for (const [reason, count] of Object.entries(shed)) report({ reason }, count);
      },
    );
    metrics.totals(
      'kvorum_http_requests_total',
      'Requests answered. Status 499: the client hung up first. Route (none): no such route, or not HTTP',
      ['method', 'route', 'status'],
      (report) => {
        for (const { labels, counts } of routes) {
          for (const status of REFUSED_STATUSES) report({ ...labels, status }, 0);
          for (const [status, count] of counts) report({ ...labels, status: String(status) }, count);
        }
      },
    );
  }
}
