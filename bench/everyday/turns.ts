/** Measures load programs in turns, so that a slow minute of the machine affects them all. */
import type { Program } from '../program.ts';
import type { Figures } from '../result.ts';
import type { EverydayRun } from './everyday-case.ts';
import type { Sample } from './everyday-report.ts';

/** Each program gets a shape and its `seconds` as a line of JSON, and responds with its figures. */
export async function* takeTurns(
  run: EverydayRun,
  shapes: Readonly<Record<string, object>>,
  programs: ReadonlyMap<string, Program>,
): AsyncGenerator<Sample> {
  for (const [shape, callers] of Object.entries(shapes)) {
    for (let round = run.warmupSeconds > 0 ? 0 : 1; round <= run.rounds; round++) {
      for (const [system, program] of programs) {
        program.writeLine(JSON.stringify({ ...callers, seconds: round === 0 ? run.warmupSeconds : run.seconds }));
        const figures = JSON.parse(await program.readLine()) as Figures;
        if (round > 0) yield { shape, round, system, figures };
      }
    }
  }
}
