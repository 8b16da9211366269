/**
 * Knows which of the configured endpoint lists is which cell, and keeps calls from endpoints of
 * another cell. A cell may be down when a program starts, and an address may later belong to
 * another node. So each endpoint is verified before its first call, after a failure, and after a
 * pause.
 */
import { isEndpointFault, isTransient, withOutcome } from '../../base/retry.ts';
import { warn } from '../../base/warning.ts';
import { KvorumError } from '../../errors.ts';
import type { ClientTransport } from '../transport/api.ts';
import type { GivenTransport } from '../transport/endpoints.ts';
import { forwardingTransport } from '../transport/forwarding-transport.ts';
import { checkDistinct, checkIsCell, checkSameSet, mixedClusters } from './cell-checks.ts';
import type { CellReport, EndpointReport } from './cell-checks.ts';
import { probe, surveyCell, type CellSurvey, type ProbeOptions } from './cell-survey.ts';

/** Time for which a verification holds. After half of it, a call renews it in the background. */
const VALID_MS = 10_000;
/** Pause before a client asks an endpoint of another cell again. */
const REST_MS = 60_000;
const UNVERIFIED = { at: -Infinity, clusterId: '' };

/** Endpoints that were configured as one cell. */
export interface CellGroup {
  readonly endpoints: readonly string[];
  /** Last accepted report of one of the endpoints; null before the first one. */
  report: CellReport | null;
}

export class CellDirectory {
  readonly #groups: readonly CellGroup[];
  /** A cell of the set. */
  readonly #known: CellReport;
  readonly #options: ProbeOptions;

  constructor(groups: readonly CellGroup[], known: CellReport, options: ProbeOptions) {
    this.#groups = groups;
    this.#known = known;
    this.#options = options;
  }

  /** Returns the groups that may be a cell: its own, or all groups that have not answered yet. */
  candidates(index: number): readonly CellGroup[] {
    const own = this.#groups.find(({ report }) => report?.record.index === index);
    return own === undefined ? this.#groups.filter(({ report }) => report === null) : [own];
  }

  /** Returns transports of a group that pass on calls only to cell `index`. */
  guard(index: number, group: CellGroup, transports: readonly GivenTransport[]): GivenTransport[] {
    const { environment } = this.#options;
    const closed = new AbortController();
    const probing = { ...this.#options, signal: closed.signal };
    /** Endpoints whose last verification has failed for good. */
    const refused = new Set<ClientTransport>();
    const guarded = (transport: ClientTransport): ClientTransport => {
      let verified = UNVERIFIED;
      let verifying: Promise<void> | null = null;
      const verify = async (): Promise<void> => {
        const at = environment.now();
        try {
          this.#checkCandidate(index, group, transport);
          const report = await probe(transport, probing);
          await this.#accept(group, report, () => surveyCell(transports, probing));
          this.#checkCandidate(index, group, transport);
          refused.delete(transport);
          verified = { at, clusterId: report.clusterId };
        } catch (error) {
          if (!KvorumError.is(error)) throw error;
          // The call that waits for this verification was not sent.
          if (isTransient(error)) throw withOutcome(error, 'none');
          verified = UNVERIFIED;
          if (!refused.has(transport)) warn(`an endpoint of the cells is not used: ${error.message}`);
          refused.add(transport);
          const isLast = transports.every((each) => refused.has(each)) && this.candidates(index).length === 1;
          throw isLast
            ? withOutcome(error, 'none')
            : new KvorumError('ERR_UNAVAILABLE', error.message, { cause: error });
        }
      };
      const verifyOnce = (): Promise<void> => (verifying ??= verify().finally(() => (verifying = null)));
      const onFailure = (error: unknown): never => {
        if (KvorumError.is(error) && isEndpointFault(error)) verified = UNVERIFIED;
        throw error;
      };
      return forwardingTransport({
        endpoint: transport.endpoint,
        close: () => {
          // The address of a name may go while the client stays.
          if (transports.includes(transport)) closed.abort();
          return transport.close();
        },
        // Another cell may have a member with the name of this cell's leader.
        servedBy: () => (verified === UNVERIFIED ? null : transport.servedBy),
        call: (_, forward) => {
          const ageMs = verified.clusterId === group.report?.clusterId ? environment.now() - verified.at : Infinity;
          if (ageMs >= VALID_MS) return verifyOnce().then(() => forward(transport).catch(onFailure));
          // If this verification fails, a later call repeats it and gets the error.
          if (ageMs >= VALID_MS / 2 && verifying === null) verifyOnce().catch(() => undefined);
          return forward(transport).catch(onFailure);
        },
      });
    };
    return transports.map((transport) => {
      const { lookUp } = transport;
      const own: GivenTransport = guarded(transport);
      own.lookUp = lookUp && ((add) => lookUp((open) => add(() => guarded(open()))));
      return own;
    });
  }

  #checkCandidate(index: number, group: CellGroup, { endpoint }: ClientTransport): void {
    if (this.candidates(index).includes(group)) return;
    const details = { retryAfterMs: REST_MS };
    throw new KvorumError('ERR_UNAVAILABLE', `cell ${index} has not answered; ${endpoint} is another cell`, {
      details,
    });
  }

  /** Makes a report that of its group. Throws ERR_CONFIG if it contradicts other reports. */
  async #accept(group: CellGroup, report: EndpointReport, surveyGroup: () => Promise<CellSurvey>): Promise<void> {
    checkIsCell(report);
    checkSameSet(report, this.#known);
    const before = group.report;
    if (before === null) checkDistinct([...this.#groups.flatMap((each) => each.report ?? []), report]);
    else if (before.record.index !== report.record.index) throw mixedClusters(report, before);
    else if (before.clusterId !== report.clusterId) {
      // The cell was restored from a snapshot. The copy counts only if the original is gone.
      const { reports } = await surveyGroup();
      const original = reports.find(({ clusterId }) => clusterId === before.clusterId);
      if (original !== undefined) throw mixedClusters(report, original);
      if (group.report?.clusterId !== before.clusterId) return await this.#accept(group, report, surveyGroup);
    }
    group.report = report;
  }
}
