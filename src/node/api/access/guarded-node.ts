/**
 * GuardedNode is a node whose calls are checked against the access policy (call-rules.ts) and
 * recorded in the audit log (audit-rules.ts), for HTTP and for remote callers. A call with the rule
 * `command`, such as `put`, is checked later, in `RequestHandler.propose`.
 *
 * It fails closed: a caller reaches only the calls that are listed here, and the compiler refuses a
 * call without a rule. For example, it lacks `dht.host`, which is for the owner of the node.
 */
import { checksDisk, type DiskCheckSource } from '../../../api/disk-check.ts';
import { etcdCallsOf, type EtcdCalls } from '../../../api/etcd-calls.ts';
import { hasFindings, type FindingSource } from '../../../api/findings.ts';
import { replicaStatusOf, type ReplicaStatus } from '../../../api/replica-status.ts';
import { takesSnapshots, type SnapshotSource } from '../../../api/snapshot.ts';
import { budgetOf, type Budget } from '../../../base/budget.ts';
import { accessOf, agentRulesOf, type AgentRules, type NodeAccess } from '../../../api/access.ts';
import { auditOf, type AuditTrail } from '../../../api/audit.ts';
import type { CallOptions } from '../../../api/calls.ts';
import type { Watch } from '../../../api/coordination.ts';
import { buildGroups, GROUPS, makeCall, type AnyCall, type DirectCall } from '../../../api/call-table.ts';
import type { KvorumNode, Readiness } from '../../../api/kvorum-node.ts';
import { currentCaller } from '../../platform/caller.ts';
import type { LazyWatch } from '../watch/long-batch.ts';
import { ACCESS_AUDIT, DIRECT_AUDIT, groupAudit } from './audit-rules.ts';
import { audited } from './audited-call.ts';
import { DIRECT_RULES, GROUP_RULES, needsBy, type CallRule } from './call-rules.ts';
import { Permission } from './permission.ts';

/**
 * Returns the node itself if it has neither an access policy of its own, as an agent, nor an audit
 * log.
 */
export function guardNode(node: KvorumNode): KvorumNode {
  return accessOf(node) === null && auditOf(node) === null ? node : new GuardedNode(node);
}

class GuardedNode implements KvorumNode, EtcdCalls {
  readonly put: KvorumNode['put'];
  readonly get: KvorumNode['get'];
  readonly delete: KvorumNode['delete'];
  readonly deleteRange: KvorumNode['deleteRange'];
  readonly list: KvorumNode['list'];
  readonly txn: KvorumNode['txn'];
  readonly watch: KvorumNode['watch'];
  readonly compact: KvorumNode['compact'];
  readonly cluster: KvorumNode['cluster'];
  readonly head: KvorumNode['head'];
  readonly transferLeadership: KvorumNode['transferLeadership'];
  readonly nestedTxn: EtcdCalls['nestedTxn'];
  readonly leaseGrantAs: EtcdCalls['leaseGrantAs'];
  readonly leaseKeys: EtcdCalls['leaseKeys'];
  readonly hashHistory: EtcdCalls['hashHistory'];
  // Only members have these four calls.
  readonly snapshot?: SnapshotSource['snapshot'];
  readonly confirmBackup?: SnapshotSource['confirmBackup'];
  readonly findings?: FindingSource['findings'];
  readonly checkDisk?: DiskCheckSource['checkDisk'];
  // The call table lists the calls of these groups.
  readonly leases!: KvorumNode['leases'];
  readonly locks!: KvorumNode['locks'];
  readonly elections!: KvorumNode['elections'];
  readonly barriers!: KvorumNode['barriers'];
  readonly counters!: KvorumNode['counters'];
  readonly members!: KvorumNode['members'];
  readonly dht!: KvorumNode['dht'];
  readonly shards!: KvorumNode['shards'];
  readonly inspect!: KvorumNode['inspect'];
  readonly access: NodeAccess | null;
  readonly audit: AuditTrail | null;
  readonly #node: KvorumNode;

  constructor(node: KvorumNode) {
    const [access, audit] = [accessOf(node), auditOf(node)];
    this.#node = node;
    this.access = access && auditAccess(access, audit);
    this.audit = audit;
    const guard = <Call>(name: DirectCall, call: Call): Call =>
      audited(
        audit,
        name,
        DIRECT_AUDIT[name],
        guarded(access, DIRECT_RULES[name], call as AnyCall, name === 'cluster'),
      ) as Call;
    this.put = guard('put', (...args) => node.put(...args));
    this.get = guard('get', (...args) => node.get(...args));
    this.delete = guard('delete', (...args) => node.delete(...args));
    this.deleteRange = guard('deleteRange', (...args) => node.deleteRange(...args));
    this.list = guard('list', (...args) => node.list(...args));
    this.txn = guard('txn', (...args) => node.txn(...args));
    this.watch = guard('watch', (...args) => node.watch(...args));
    this.compact = guard('compact', (...args) => node.compact(...args));
    this.cluster = guard('cluster', (...args) => node.cluster(...args));
    this.head = guard('head', (...args) => node.head(...args));
    this.transferLeadership = guard('transferLeadership', (...args) => node.transferLeadership(...args));
    this.nestedTxn = guard('nestedTxn', (...args) => etcdCallsOf(node).nestedTxn(...args));
    this.leaseGrantAs = guard('leaseGrantAs', (...args) => etcdCallsOf(node).leaseGrantAs(...args));
    this.leaseKeys = guard('leaseKeys', (...args) => etcdCallsOf(node).leaseKeys(...args));
    this.hashHistory = guard('hashHistory', (...args) => etcdCallsOf(node).hashHistory(...args));
    if (takesSnapshots(node)) {
      this.snapshot = guard('snapshot', (...args) => node.snapshot(...args));
      this.confirmBackup = guard('confirmBackup', (...args) => node.confirmBackup(...args));
    }
    if (hasFindings(node)) this.findings = guard('findings', (...args) => node.findings(...args));
    if (checksDisk(node)) this.checkDisk = guard('checkDisk', (...args) => node.checkDisk(...args));
    const groups = buildGroups(GROUPS, (group, method, { kind }) => {
      const rule = (GROUP_RULES[group] as Readonly<Record<string, CallRule>>)[method]!;
      const call = guarded(access, rule, (...args) => makeCall(node, group, method, args), kind === 'streams');
      return audited(audit, `${group}.${method}`, groupAudit(group, method), call);
    });
    Object.assign(this, groups);
  }

  // No request reaches the rest as a call. The servers read it, or the owner of the node uses it.

  get name(): KvorumNode['name'] {
    return this.#node.name;
  }

  get id(): KvorumNode['id'] {
    return this.#node.id;
  }

  get clusterId(): KvorumNode['clusterId'] {
    return this.#node.clusterId;
  }

  get address(): KvorumNode['address'] {
    return this.#node.address;
  }

  get url(): KvorumNode['url'] {
    return this.#node.url;
  }

  get limits(): KvorumNode['limits'] {
    return this.#node.limits;
  }

  get registry(): KvorumNode['registry'] {
    return this.#node.registry;
  }

  get failed(): KvorumNode['failed'] {
    return this.#node.failed;
  }

  get budget(): Budget {
    return budgetOf(this.#node);
  }

  get replicaStatus(): ReplicaStatus | null {
    return replicaStatusOf(this.#node);
  }

  get agentRules(): AgentRules | null {
    return agentRulesOf(this.#node);
  }

  readiness(): Readiness {
    return this.#node.readiness();
  }

  close(...args: Parameters<KvorumNode['close']>): Promise<void> {
    return this.#node.close(...args);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

/** Returns an object that inherits from `access` (pending-access.ts), and audits its calls. */
function auditAccess(access: NodeAccess, audit: AuditTrail | null): NodeAccess {
  if (audit === null) return access;
  const calls = Object.entries(ACCESS_AUDIT).map(([name, rule]): [string, AnyCall] => [
    name,
    audited(audit, `access.${name}`, rule, access[name as keyof typeof ACCESS_AUDIT] as AnyCall),
  ]);
  return Object.setPrototypeOf(Object.fromEntries(calls), access) as NodeAccess;
}

/** `isSync`: the call returns its result or an iterator at once, not a promise. */
function guarded(access: NodeAccess | null, rule: CallRule, call: AnyCall, isSync: boolean): AnyCall {
  if (access === null || rule === 'open' || rule === 'command') return call;
  const isByNewest = typeof rule === 'object';
  const checkedRule = isByNewest ? rule.byNewest : rule;
  return (...args) => {
    const caller = currentCaller();
    if (caller === null) return call(...args);
    const permission = new Permission(access, caller, () => needsBy(checkedRule, args));
    if (isSync) {
      permission.check();
      return checked(call(...args), permission);
    }
    const admitted = isByNewest ? permission.admitByNewest(timeLimitOf(args)) : permission.admit();
    if (admitted === null) return checked(call(...args), permission);
    return admitted.then(() => checked(call(...args), permission));
  };
}

/** Options are the last argument of every call. */
function timeLimitOf(args: readonly unknown[]): CallOptions {
  const { timeoutMs, signal } = (args.at(-1) ?? {}) as CallOptions;
  return { timeoutMs, signal };
}

/** Checks again before a result is returned, and before each item of a stream. */
function checked(result: unknown, permission: Permission): unknown {
  if (result instanceof Promise) {
    return result.then((value: unknown) => {
      try {
        permission.checkResult();
      } catch (error) {
        // The caller never gets a refused snapshot, disk check or stream, so it cannot close it.
        (value as { close?: () => void } | null | undefined)?.close?.();
        throw error;
      }
      return checked(value, permission);
    });
  }
  if (typeof result !== 'object' || result === null || !(Symbol.asyncIterator in result)) return result;
  const stream = result as Watch;
  const { next, poll, pollLazily } = stream as Partial<LazyWatch>;
  const verify = <T>(item: T): T => {
    try {
      permission.check();
    } catch (error) {
      stream.close();
      throw error;
    }
    return item;
  };
  Object.assign(stream, { next: async () => verify(await next!.call(stream)) });
  const verifyAny = <T>(batch: T | null): T | null => (batch === null ? null : verify(batch));
  if (poll !== undefined) Object.assign(stream, { poll: () => verifyAny(poll.call(stream)) });
  if (pollLazily !== undefined) {
    Object.assign(stream, { pollLazily: (maxWeight: number) => verifyAny(pollLazily.call(stream, maxWeight)) });
  }
  return stream;
}
