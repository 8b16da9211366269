/**
 * ForwardedAnswers gathers the answers to the commands of one forwarded frame. The commands may be
 * applied at different times and in another order, so each answer leaves in the turn that gave it.
 */
import { encodeAnswers, type Answer, type ProposeFrame, type ResultFrame } from '../forwarding.ts';
import { outcomeUnknown } from '../proposals.ts';

export class ForwardedAnswers {
  readonly #head: Pick<ResultFrame, 'bootEpoch' | 'request'>;
  readonly #send: (parts: readonly Uint8Array[]) => boolean;
  #open: number;
  /** Unsent answers. Each run is for commands in a row, from position `first` on. */
  readonly #runs: { readonly first: number; readonly answers: Answer[] }[] = [];

  constructor({ bootEpoch, request, commands }: ProposeFrame, send: (parts: readonly Uint8Array[]) => boolean) {
    this.#head = { bootEpoch, request };
    this.#open = commands.length;
    this.#send = send;
  }

  get isComplete(): boolean {
    return this.#open === 0;
  }

  add(position: number, answer: Answer): void {
    this.#open--;
    const last = this.#runs.at(-1);
    if (last !== undefined && last.first + last.answers.length === position) last.answers.push(answer);
    else this.#runs.push({ first: position, answers: [answer] });
  }

  /** If these answers are lost, the asking node learns that the link is closed. */
  send(): void {
    for (const run of this.#runs.splice(0)) {
      for (const { first, count, parts } of encodeAnswers({ ...this.#head, ...run })) {
        if (this.#send(parts)) continue;
        // The answer exceeds the queue of the link. So the asking node is told at once that the
        // outcome is unknown.
        const error = outcomeUnknown('the answer is too large for the link to the node that was asked');
        const answers = Array.from({ length: count }, (): Answer => ({ error, result: null, retry: false }));
        for (const small of encodeAnswers({ ...this.#head, first, answers })) this.#send(small.parts);
      }
    }
  }
}
