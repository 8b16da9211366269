/** Namespace runs kubectl and helm in a new namespace of the cluster that a kubeconfig names. */
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { promisify } from 'node:util';

import { until } from '../../../src/lab/until.ts';

/** Limit of each command and each wait. A slow deploy of five pods takes five minutes. */
export const PATIENCE_S = 600;

export interface Pod {
  readonly metadata: { readonly name: string; readonly uid: string; readonly deletionTimestamp?: string };
  readonly status: {
    readonly containerStatuses?: readonly {
      readonly ready: boolean;
      readonly restartCount: number;
      readonly state: { readonly waiting?: { readonly reason: string } };
    }[];
  };
}

export class Namespace {
  readonly name = `kvorum-drill-${randomBytes(4).toString('hex')}`;
  /** Flags that send kubectl and helm to this namespace. */
  readonly #access: readonly string[];
  readonly #signal: AbortSignal;

  constructor(kubeconfig: string, signal: AbortSignal) {
    this.#access = [`--kubeconfig=${kubeconfig}`, `--namespace=${this.name}`];
    this.#signal = signal;
  }

  /** The namespace admits only pods of the strictest standard. */
  async create(): Promise<void> {
    const labels = { 'pod-security.kubernetes.io/enforce': 'restricted' };
    await this.apply({ apiVersion: 'v1', kind: 'Namespace', metadata: { name: this.name, labels } });
    await this.kubectl('wait', '--for=create', 'serviceaccount/default');
  }

  /** Also works after the signal. */
  async delete(): Promise<void> {
    await this.#run('kubectl', ['delete', 'namespace', this.name, '--ignore-not-found'], '');
  }

  kubectl(...args: readonly string[]): Promise<string> {
    return this.#run('kubectl', args, '', this.#signal);
  }

  /** Runs kubectl on the objects of a manifest. */
  kubectlOn(manifest: string, ...args: readonly string[]): Promise<string> {
    return this.#run('kubectl', [...args, '--filename=-'], manifest, this.#signal);
  }

  helm(args: readonly string[], input = ''): Promise<string> {
    return this.#run('helm', args, input, this.#signal);
  }

  async apply(...items: readonly object[]): Promise<void> {
    const list = JSON.stringify({ apiVersion: 'v1', kind: 'List', items });
    await this.kubectlOn(list, 'apply', '--validate=strict');
  }

  /** Runs a script of the manual on this machine. Its kubectl and helm use this namespace. */
  bash(script: string, directory: string): Promise<string> {
    const tools = ['kubectl', 'helm'].map((tool) => `${tool}() { command ${tool} "\${access[@]}" "$@"; }`);
    const lines = ['set -euo pipefail; cd "$0"; access=("$@")', `NAMESPACE=${this.name}`, ...tools, script].join('\n');
    return this.#execute('bash', ['-c', lines, directory, ...this.#access], '', this.#signal);
  }

  /** Runs a line of shell in a pod. */
  shell(pod: string, line: string): Promise<string> {
    return this.kubectl('exec', pod, '--', 'sh', '-ec', line);
  }

  async pods(app: string): Promise<readonly Pod[]> {
    const list = await this.kubectl('get', 'pods', `--selector=app=${app}`, '--output=json');
    return (JSON.parse(list) as { items: Pod[] }).items;
  }

  /** Repeats `attempt` until it resolves. After the time limit, rejects with its last error. */
  async eventually<T>(what: string, attempt: () => Promise<T>): Promise<T> {
    const isOver = async (): Promise<[T] | 'aborted'> => (this.#signal.aborted ? 'aborted' : [await attempt()]);
    const outcome = await until(isOver, { what, timeoutMs: PATIENCE_S * 1000, pollMs: 2000 });
    if (outcome === 'aborted') throw this.#signal.reason;
    return outcome[0];
  }

  /** Returns the pods with the ends of their logs, for the report of a failure. */
  async describe(): Promise<string> {
    const logs = ['logs', '--selector=app', '--prefix', '--tail=40', '--ignore-errors'];
    const parts = [['get', 'pods', '--output=wide'], logs].map((args) => this.kubectl(...args).catch(String));
    return (await Promise.all(parts)).join('\n');
  }

  #run(program: string, args: readonly string[], input: string, signal?: AbortSignal): Promise<string> {
    return this.#execute(program, [...this.#access, ...args], input, signal);
  }

  async #execute(program: string, args: readonly string[], input: string, signal?: AbortSignal): Promise<string> {
    // Variables such as HELM_KUBEAPISERVER would send the program to another cluster.
    const variables = Object.entries(process.env).filter(([name]) => !/^(?:HELM_|KUBE)/u.test(name));
    const limits = { signal, timeout: (PATIENCE_S + 30) * 1000, maxBuffer: 64 * 2 ** 20 };
    const running = promisify(execFile)(program, args, { env: Object.fromEntries(variables), ...limits });
    running.child.stdin!.on('error', () => undefined).end(input); // the program need not read its input
    try {
      return (await running).stdout;
    } catch (cause) {
      const { message, stdout = '' } = cause as Error & { stdout?: string };
      throw new Error(`${message}${stdout}`, { cause });
    }
  }
}
