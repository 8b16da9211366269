/** Type of a case that measures the load that most clusters have, on several systems. */
import type { ProcessSandbox } from '../process-sandbox.ts';
import type { FigureName } from '../result.ts';
import type { Sample } from './everyday-report.ts';

export interface EverydayRun {
  readonly sandbox: ProcessSandbox;
  /** Program of etcd. Null: etcd is not measured. */
  readonly etcd: string | null;
  readonly hasRedlock: boolean;
  readonly hasPostgres: boolean;
  /** Folders of other checkouts of Kvorum, which are built. */
  readonly checkouts: readonly string[];
  /** Value of `--load-program`. */
  readonly loadProgram: string | undefined;
  readonly rounds: number;
  readonly seconds: number;
  readonly warmupSeconds: number;
  readonly say: (text: string) => void;
}

export interface EverydayCase {
  readonly description: string;
  /** Text below the options in the help. */
  readonly help: string;
  /** Systems that `--vs` takes, beside checkouts. */
  readonly otherSystems: readonly ('etcd' | 'redlock' | 'postgres')[];
  /** Systems that stand for this checkout. */
  readonly own: readonly string[];
  /** Defaults of `--seconds` and `--warmup`. */
  readonly seconds: number;
  readonly warmupSeconds: number;
  readonly figures: readonly FigureName[];
  readonly measure: (run: EverydayRun) => AsyncGenerator<Sample>;
}
