/** The fault lab for a user's service: its nodes, its services, and the faults as methods. */
import { existsSync } from 'node:fs';
import path from 'node:path';

import { durationMs, type Duration } from '../base/duration-option.ts';
import { cleanVariable } from '../base/user-input.ts';
import { invalid, KvorumError } from '../errors.ts';
import { Random } from '../testing/random.ts';
import { lagNode, loseAnswers } from './faults/aimed-faults.ts';
import { FaultLog } from './faults/fault-log.ts';
import { hitHolder } from './faults/holder-faults.ts';
import * as plain from './faults/plain-faults.ts';
import type { Scope } from './faults/scope.ts';
import { serviceNemeses } from './faults/service-nemeses.ts';
import type * as Api from './lab-api.ts';
import {
  checkCommand,
  checkNames,
  checkRun,
  LAB_OPTIONS,
  nameOf,
  SERVICE_OPTIONS,
  wholeNumber,
} from './lab-options.ts';
import { Link, type LinkOptions, type RawTap, type Tap } from './network/link.ts';
import { createProxy, probeProxy } from './network/proxy.ts';
import { RequestKinds } from './network/request-kinds.ts';
import { NodeLab } from './node-lab.ts';
import { PortPool } from './processes/ports.ts';
import { findBackends, withPorts, type Backend } from './service/backends.ts';
import { Holders } from './service/holders.ts';
import { Instance } from './service/instance.ts';
import { ServiceRun } from './service/service-run.ts';
import { Service } from './service/service.ts';
import type { Fault } from './types.ts';

const MAX_NODES = 9;
const MAX_INSTANCES = 16;
const MAX_CLIENTS = 1000;
const MAX_RATE = 10_000;
/** Time for which the method of an aimed fault waits for its moment. */
const AIM_TIMEOUT_MS = 10_000;

/**
 * Starts a cluster of real nodes on loopback, and resolves when it has a leader. Close it with
 * `await using` or `close()`. If the test process dies first, its processes and files go with it.
 */
export async function faultLab(options: Api.FaultLabOptions = {}): Promise<Api.FaultLab> {
  checkNames(options, LAB_OPTIONS);
  const count = wholeNumber('nodes', options.nodes ?? 3, 1, MAX_NODES);
  const variable = cleanVariable(process.env, 'KVORUM_LAB_SEED');
  const given = options.seed ?? Number(variable ?? Math.trunc(Math.random() * 1e6));
  const seed = wholeNumber(options.seed === undefined ? 'KVORUM_LAB_SEED' : 'seed', given, 0, Number.MAX_SAFE_INTEGER);
  const ports = new PortPool();
  const network = await createProxy(count, seed, ports);
  let nodes: NodeLab | undefined;
  try {
    nodes = new NodeLab(network, { seed, log: options.log, ports });
    await nodes.form(() => ({ args: options.args ?? [] }));
    await nodes.startAll();
    await nodes.agreedLeader();
    return new ServiceLab(nodes, seed);
  } catch (error) {
    await (nodes?.dispose() ?? network.close());
    ports.release();
    throw error;
  }
}

function portOf({ url }: { readonly url: string }): number {
  return Number(new URL(url).port);
}

class ServiceLab implements Api.FaultLab {
  readonly seed: number;
  readonly #lab: NodeLab;
  readonly #services: Service[] = [];
  readonly #names = new Set<string>();
  readonly #instances: Instance[] = [];
  /** Instances of the calls of `service` that are under way. */
  readonly #starting = new Set<Instance>();
  readonly #links: Link[] = [];
  readonly #faults = new FaultLog();
  readonly #scope: Scope;
  /** For draws whose number depends on timing, and would shift the schedule. */
  readonly #chance: Random;
  #keys = 0;
  #running: Promise<unknown> | null = null;
  #closing: Promise<void> | null = null;

  constructor(lab: NodeLab, seed: number) {
    this.seed = seed;
    this.#lab = lab;
    this.#chance = new Random(seed).fork();
    const holders = new Holders();
    const taps = new Set<Tap>([(exchange) => holders.note(exchange)]);
    this.#scope = {
      lab,
      instances: this.#instances,
      holders,
      pausedShares: new Set(),
      faults: this.#faults,
      taps,
      backendTaps: new Set(),
      requestKinds: new RequestKinds(),
    };
  }

  get nodes(): readonly Api.FaultTarget[] {
    return this.#lab.nodes;
  }

  get endpoints(): readonly string[] {
    return this.#lab.cluster.urls;
  }

  get directory(): string {
    return this.#lab.directory;
  }

  async service(command: readonly string[], options: Api.LabServiceOptions = {}): Promise<Api.LabService> {
    const { signal, nodes, cluster } = this.#lab;
    signal.throwIfAborted();
    checkCommand(command);
    checkNames(options, SERVICE_OPTIONS);
    const { name = nameOf(command), cwd, ready, backends: linksBackends = true } = options;
    const count = wholeNumber('instances', options.instances ?? 2, 1, MAX_INSTANCES);
    const startTimeoutMs = durationMs('startTimeout', options.startTimeout ?? '30s');
    const stopTimeoutMs = durationMs('stopTimeout', options.stopTimeout ?? '10s');
    if (!/^\w[\w.-]*$/u.test(name)) throw invalid(`the name "${name}" may have only letters, digits, "_", "-" and "."`);
    if (this.#names.has(name)) throw invalid(`there is a service "${name}" already: pass the option name`);
    if (cwd !== undefined && !existsSync(cwd)) throw invalid(`cwd: there is no directory ${cwd}`);
    if (ready !== undefined && ready !== false && !(typeof ready === 'string' && ready.startsWith('/'))) {
      throw invalid(`ready must be a path such as "/readyz", or false, not ${JSON.stringify(ready)}`);
    }
    if (typeof linksBackends !== 'boolean') throw invalid('backends must be true or false');
    this.#names.add(name);
    const instances: Instance[] = [];
    try {
      const given = options.env ?? {};
      const servers = linksBackends ? await findBackends(given, nodes.map(portOf)) : [];
      for (const [index, port] of (await cluster.ports.take(count)).entries()) {
        const own = `${name}-${index + 1}`;
        // Each instance begins with another node.
        const inOrder = nodes.map((_, at) => nodes[(index + at) % nodes.length]!);
        const links = await Promise.all(inOrder.map((node) => this.#link(own, node.name, portOf(node))));
        const front = await this.#link('clients', own, port);
        const backends = await Promise.all(servers.map((server) => this.#linkBackend(own, server)));
        const env = withPorts(
          given,
          servers,
          backends.map((link) => link.port),
        );
        const logFile = path.join(this.directory, `${own}.log`);
        const spec = { command, cwd, env, ready, port, front, links, logFile, startTimeoutMs, stopTimeoutMs, signal };
        instances.push(new Instance({ ...spec, backends, name: own }));
      }
      for (const instance of instances) {
        this.#starting.add(instance);
        instance.start();
      }
      await Promise.all(instances.map((instance) => instance.ready()));
      signal.throwIfAborted();
    } catch (error) {
      await Promise.all(instances.map((instance) => instance.kill()));
      this.#names.delete(name);
      throw error;
    } finally {
      for (const instance of instances) this.#starting.delete(instance);
    }
    this.#instances.push(...instances);
    const service = new Service(name, instances);
    this.#services.push(service);
    return service;
  }

  async run(options: Api.LabRunOptions, act: (client: Api.LabClient) => Promise<unknown>): Promise<Api.LabResult> {
    this.#lab.signal.throwIfAborted();
    if (this.#running !== null) throw invalid('a run is under way: a lab does one at a time');
    const largest = Math.max(1, ...this.#services.map(({ instances }) => instances.length));
    const totalMs = options.time === undefined ? null : durationMs('time', options.time);
    const running = new ServiceRun(this.#scope, {
      options,
      act,
      nemeses: checkRun(options, act, serviceNemeses(this.#scope, options.faults !== undefined, totalMs)),
      totalMs,
      timeoutMs: durationMs('timeout', options.timeout ?? '30s'),
      clients: wholeNumber('clients', options.clients ?? 2 * largest, 1, MAX_CLIENTS),
      rate: wholeNumber('rate', options.rate ?? 25, 1, MAX_RATE),
      seed: this.seed,
      mayAct: () => this.#scope.pausedShares.size === 0,
      nextKey: () => `k${++this.#keys}`,
    }).complete();
    this.#running = running;
    try {
      return await running;
    } finally {
      this.#running = null;
    }
  }

  leader(): Promise<Api.FaultTarget> {
    return this.#lab.agreedLeader();
  }

  kill(target: Api.FaultTarget): Promise<Api.ActiveFault> {
    return this.#inject('kill', null, () => plain.kill(this.#scope, this.#own(target)));
  }

  stop(target: Api.FaultTarget): Promise<Api.ActiveFault> {
    return this.#inject('stop', plain.probeSignals(), () => plain.stop(this.#scope, this.#own(target)));
  }

  pause(target: Api.FaultTarget): Promise<Api.ActiveFault> {
    return this.#inject('pause', plain.probeSignals(), () => plain.pause(this.#own(target)));
  }

  throttle(target: Api.FaultTarget): Promise<Api.ActiveFault> {
    return this.#inject('throttle', plain.probeSignals(), () => plain.throttle(this.#own(target)));
  }

  async cut(target: Api.FaultTarget, direction: plain.Direction = 'both'): Promise<Api.ActiveFault> {
    const own = this.#own(target);
    if (!['both', 'in', 'out'].includes(direction)) throw invalid(`the direction is both, in or out, not ${direction}`);
    return await this.#inject('cut', plain.probeLinks(own), () => plain.cutOff(this.#lab, own, direction));
  }

  async slow(target: Api.FaultTarget, delay: Duration): Promise<Api.ActiveFault> {
    const own = this.#own(target);
    return await this.#inject('slow', plain.probeLinks(own), () =>
      plain.slow(this.#lab, own, durationMs('delay', delay)),
    );
  }

  pauseHolder(name?: string): Promise<Api.ActiveFault> {
    const aim = { inject: plain.pause, name, isAfterRead: true, timeoutMs: AIM_TIMEOUT_MS, chance: this.#chance };
    return this.#inject('pause-holder', plain.probeSignals(), () => hitHolder(this.#scope, aim));
  }

  loseAnswers(service?: Api.LabService): Promise<Api.ActiveFault> {
    const servers = service?.instances.map(({ name }) => name) ?? null;
    return this.#inject('lose-answers', null, () => loseAnswers(this.#scope, servers, AIM_TIMEOUT_MS));
  }

  lagNode(): Promise<Api.ActiveFault> {
    const instances = this.#instances.filter(({ isServing }) => isServing);
    return this.#inject('lag-node', probeProxy(), () =>
      instances.length === 0 ? null : lagNode(this.#scope, this.#chance.pick(instances), AIM_TIMEOUT_MS),
    );
  }

  async fault(what: string, inject: () => unknown, heal: () => unknown = () => undefined): Promise<Api.ActiveFault> {
    if (typeof what !== 'string' || what === '' || typeof inject !== 'function' || typeof heal !== 'function') {
      throw invalid('fault needs a description, a function that injects it, and optionally one that heals it');
    }
    return await this.#inject('own', null, async () => {
      await inject();
      return { what, targets: ['test'], heal: async () => void (await heal()) };
    });
  }

  heal(): Promise<void> {
    return this.#faults.healAll();
  }

  close(): Promise<void> {
    return (this.#closing ??= this.#close());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    // Under a fault, an instance may have a good reason not to exit in time.
    const isCalm = this.#running === null && !this.#faults.hasActive && plain.probeSignals() === null;
    this.#lab.abort(new KvorumError('ERR_CLOSED', 'the lab is closed'));
    const stops = await Promise.allSettled([
      ...this.#instances.map((each) => (isCalm ? each.stop() : each.kill())),
      ...Array.from(this.#starting, (each) => each.kill()),
    ]);
    // Healing ends the timers of the faults. It starts no process any more.
    await Promise.allSettled([this.#running, this.#faults.healAll()]);
    for (const link of this.#links) link.close();
    await this.#lab.dispose().finally(() => this.#lab.cluster.ports.release());
    for (const stop of stops) if (stop.status === 'rejected') throw stop.reason;
  }

  #linkBackend(from: string, { variable, host, port }: Backend): Promise<Link> {
    const { requestKinds, backendTaps } = this.#scope;
    const taps: RawTap = (request, previous, drop) => {
      const answer = { ...requestKinds.sort(variable, request, previous), from, drop };
      for (const tap of backendTaps) tap(answer);
    };
    return this.#link(from, variable, port, { host, taps });
  }

  async #link(from: string, to: string, port: number, more: Partial<LinkOptions> = {}): Promise<Link> {
    const link = await Link.open({ from, to, port, chance: this.#chance, taps: this.#scope.taps, ...more });
    this.#links.push(link);
    if (this.#lab.signal.aborted) link.close();
    this.#lab.signal.throwIfAborted();
    return link;
  }

  #own(target: Api.FaultTarget): plain.Target {
    const all = [...this.#instances, ...this.#lab.nodes];
    const found = all.find((each) => each === target);
    if (found !== undefined) return found;
    throw invalid('the target must be one of lab.nodes, or of the instances of a service of this lab');
  }

  async #inject(
    name: string,
    obstacle: string | null,
    inject: () => Fault | null | Promise<Fault | null>,
  ): Promise<Api.ActiveFault> {
    const { signal, log } = this.#lab;
    signal.throwIfAborted();
    if (obstacle !== null) throw new KvorumError('ERR_CONFIG', `${name} is not possible here: ${obstacle}`);
    const startedAt = performance.now();
    const fault = await inject();
    if (signal.aborted) await fault?.heal();
    signal.throwIfAborted();
    if (fault === null) {
      throw new KvorumError(
        'ERR_TIMEOUT',
        `${name} found nothing to aim at: the service must be at work meanwhile, as in lab.run`,
      );
    }
    log(`${name}: ${fault.what}`);
    return this.#faults.add(name, startedAt, fault);
  }
}
