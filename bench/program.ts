/** Program is a process beside the members of a cluster: a load, a database, or a tool. */
import { createInterface } from 'node:readline';
import type { Writable } from 'node:stream';
import { LabProcess } from '../src/lab/processes/lab-process.ts';

export class Program extends LabProcess {
  readonly #command: readonly string[];
  readonly #hasPipes: boolean;
  #input: Writable | null = null;
  #lines: AsyncIterator<string> | null = null;

  /** `hasPipes`: it reads and writes lines. Otherwise its standard output goes to the log too. */
  constructor(command: readonly string[], logFile: string, { hasPipes }: { readonly hasPipes: boolean }) {
    super(String(command[0]), logFile);
    this.#command = command;
    this.#hasPipes = hasPipes;
  }

  start(): this {
    const { stdin, stdout } = this.launch({ command: this.#command, hasPipes: this.#hasPipes, hasOwnGroup: true });
    this.#input = stdin;
    this.#lines = stdout && createInterface({ input: stdout })[Symbol.asyncIterator]();
    return this;
  }

  /** Resolves with the first line, by which a program with pipes says that it is ready. */
  ready(): Promise<string> {
    return this.readLine();
  }

  /** Throws if the program has ended. */
  writeLine(line: string): void {
    if (!this.alive) throw this.#failure();
    this.#input?.write(`${line}\n`);
  }

  endInput(): void {
    this.#input?.end();
  }

  /** Rejects if the program ends without a further line. */
  async readLine(): Promise<string> {
    const line = await this.#nextLine();
    if (line === null) throw this.#failure();
    return line;
  }

  /**
   * Ends the input, and returns all output. Calls `onLine` at once. Rejects if the program fails.
   */
  async output(onLine?: (line: string) => void): Promise<string> {
    this.endInput();
    let output = '';
    for (let line = await this.#nextLine(); line !== null; line = await this.#nextLine()) {
      onLine?.(line);
      output += `${line}\n`;
    }
    if (this.lastExit?.code !== 0) throw this.#failure();
    return output;
  }

  /** Returns null when the output and the program have ended. */
  async #nextLine(): Promise<string | null> {
    const line = await this.#lines?.next();
    if (line?.done === false) return line.value;
    await this.exited;
    return null;
  }

  #failure(): Error {
    const how = this.lastExit?.code ?? this.lastExit?.signal ?? 'an error';
    return new Error(`${this.name} ended with ${how}: ${this.logs().trimEnd().slice(-2000)}`);
  }
}
