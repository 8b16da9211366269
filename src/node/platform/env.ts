/**
 * Time, randomness and event loop of a node. The simulator replaces them, and so decides everything
 * that happens.
 */
import { performance } from 'node:perf_hooks';
import { nextTick } from 'node:process';
import { clearInterval, clearTimeout, setImmediate, setInterval, setTimeout } from 'node:timers';
import { timerDelay } from '../../base/environment.ts';

export interface Environment {
  /** Monotonic clock, in milliseconds. */
  now(): number;
  /**
   * Milliseconds since the epoch. The leader stamps it into entries. Safety never depends on it.
   */
  wallTime(): number;
  /** Processor time that the process has used, in milliseconds. Absent if work takes no time. */
  cpuMs?(): number;
  /** Random number in [0, 1), uniformly distributed. */
  random(): number;
  /** Runs `task` once, after the current callback and all microtasks, before any new input. */
  soon(task: () => void): void;
  /** Runs `task` once, after the inputs of this event-loop turn were read. */
  endOfTurn(task: () => void): void;
  /**
   * Runs `task` every `intervalMs` until the returned function is called. A stalled process skips
   * calls and does not repeat them later.
   */
  every(intervalMs: number, task: () => void): () => void;
  /** Runs `task` once after `delayMs`, unless the returned function is called first. */
  after(delayMs: number, task: () => void): () => void;
}

/** Fake timers replace `Date`, and no module of Node.js exports the real one. */
const { now: wallTime } = Date;

/**
 * Clock, randomness and event loop of the machine. A user's test may replace the global timers and
 * clocks, so all code of a node imports them from the modules of Node.js. The linter checks that.
 */
export const realEnvironment: Environment = {
  now: () => performance.now(),
  wallTime,
  cpuMs: () => {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1000;
  },
  random: () => Math.random(),
  soon: (task) => {
    nextTick(task);
  },
  // The check phase follows the poll phase, in which all readable sockets are read.
  endOfTurn: (task) => {
    setImmediate(task);
  },
  every: (intervalMs, task) => {
    const timer = setInterval(task, intervalMs);
    return () => clearInterval(timer);
  },
  after: (delayMs, task) => {
    const timer = setTimeout(task, timerDelay(delayMs));
    return () => clearTimeout(timer);
  },
};
