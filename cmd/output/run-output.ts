/** One run of a flow as text. */
import { awaitedBeforeEnd, childrenText, foldFields, settlementsOf, tagsText } from '../../src/kit/tools.ts';
import type { RunDescription, RunError, RunRepair, StepDescription, UndoDescription } from '../../src/kit/tools.ts';
import { durationOf } from './run-list-output.ts';
import { printable, table } from './output.ts';

type Fact = readonly [name: string, text: string | null];

/** Longest result of a step in its line, in characters. `-o json` has all that is stored. */
const MAX_RESULT = 100;

export function showRun(run: RunDescription): string {
  const facts = factsOf(run).filter(([, text]) => text !== null && text !== '');
  const width = Math.max(...facts.map(([name]) => name.length));
  const parts = [facts.map(([name, text]) => `${name.padEnd(width)}  ${printable(text!)}\n`).join('')];
  if (run.steps.length > 0 || run.omittedSteps > 0) {
    const rows = [...run.steps.map((step) => stepRow(step, run)), ...undoRows(run)].map((row) => row.map(printable));
    const omitted =
      run.omittedSteps === 0 ? '' : `further steps, for which the record had no room: ${run.omittedSteps}\n`;
    parts.push(table(['STEP', 'STATE', 'STARTED', 'TOOK', 'ATTEMPTS', 'OUTCOME'], rows) + omitted);
  }
  const children = run.steps.flatMap(childRows).map((row) => row.map(printable));
  if (children.length > 0) parts.push(table(['CHILDREN OF', 'FLOW', 'ID'], children));
  if (run.unreadMessages !== undefined) {
    const { count, oldest } = run.unreadMessages;
    const rows = oldest.map(({ message, data, isDataShortened = false }) => [message, jsonOf(data, isDataShortened)]);
    const omitted =
      count === oldest.length ? '' : `further messages, for which the record had no room: ${count - oldest.length}\n`;
    parts.push(
      table(
        ['UNREAD MESSAGE', 'DATA'],
        rows.map((row) => row.map(printable)),
      ) + omitted,
    );
  }
  if (run.repairs.length > 0) {
    const rows = run.repairs.map((repair) => repairRow(repair).map(printable));
    parts.push(table(['REPAIR', 'AT', 'BY', 'STEP', 'NOTE'], rows));
  }
  return parts.join('\n');
}

function factsOf(run: RunDescription): readonly Fact[] {
  const { reason, error, input, result } = run;
  return [
    ['flow', run.flow],
    ['id', run.id],
    ['parent', run.parent === undefined ? null : `${run.parent.flow} ${run.parent.id}`],
    ['state', run.state],
    ['reason', reason === error?.message ? null : reason],
    ['waits for', awaitedBeforeEnd(run)],
    ['tags', tagsText(run)],
    ['progress', run.progress === undefined ? null : JSON.stringify(run.progress)],
    ['started', run.startedAt === null ? null : timeOf(run.startedAt)],
    ['ended', run.endedAt === null ? null : timeOf(run.endedAt)],
    ['input', input === null ? null : jsonOf(input, run.isInputShortened)],
    ['result', result === null ? null : JSON.stringify(result)],
    ...errorFacts('error', error),
    ['requested', run.requestedRepairs?.join(', ') ?? null],
    ['undone', run.undoneSteps.join(', ')],
    ['unused', run.unusedSteps.join(', ')],
    ['version', run.version],
    ['flow version', run.flowVersion?.toString() ?? null],
    ['trace', run.trace],
  ];
}

function errorFacts(name: string, error: RunError | null | undefined): readonly Fact[] {
  if (error === null || error === undefined) return [];
  const { shown, folded } = foldFields(error);
  return [
    [name, `${errorText(error)} ${shown}`.trimEnd()],
    ['', folded === 0 ? null : `further fields: ${folded}, see -o json`],
    ...errorFacts('cause', error.cause),
  ];
}

function stepRow(step: StepDescription, { repairs }: RunDescription): readonly string[] {
  const isWait = step.type !== 'step' && step.type !== 'tx';
  const { ofStep } = settlementsOf(repairs, step);
  const outcome = ofStep === undefined ? outcomeOf(step) : settledText(ofStep);
  return [step.name, step.state, ...timeCells(step), isWait ? '-' : String(step.attempts), outcome];
}

function childRows({ name, children }: StepDescription): readonly (readonly string[])[] {
  if (children === undefined) return [];
  const { flow, ids, count } = children;
  return [...ids, ...(count > ids.length ? [`(${count - ids.length} more)`] : [])].map((id) => [name, flow, id]);
}

/** In the order of the undos. */
function undoRows({ steps, repairs }: RunDescription): readonly (readonly string[])[] {
  return steps.toReversed().flatMap((step) => {
    const { name, undo } = step;
    if (undo === null) return [];
    const { ofUndo } = settlementsOf(repairs, step);
    // The description counts the settlement as the last attempt.
    if (ofUndo)
      return [[`undo of ${name}`, 'settled', ...timeCells(undo), `${undo.attempts - 1}`, settledText(ofUndo)]];
    const { state, attempts, error } = undo;
    const what = undo.isRepeatingStep === true ? 'repetition' : 'undo';
    return [
      [`${what} of ${name}`, state, ...timeCells(undo), String(attempts), error === null ? '-' : errorText(error)],
    ];
  });
}

function settledText({ note = '-', withoutEffect }: RunRepair): string {
  return `settled by hand${withoutEffect ? ', without effect' : ''}: ${note}`;
}

function repairRow({ action, at, author, claimedAuthor, step = '-', note = '-' }: RunRepair): readonly string[] {
  const by = claimedAuthor === undefined ? author : `principal ${author} (${claimedAuthor})`;
  return [action, timeOf(at), by, step, note];
}

function outcomeOf({ type, state, result, isResultShortened, error, due, children }: StepDescription): string {
  if (error !== null) return errorText(error);
  if (children !== undefined && result === null) return childrenText(children);
  if (state === 'open' || state === 'abandoned') return due === null ? '-' : `until ${timeOf(due)}`;
  if (result === null) return type === 'message' ? 'timeout' : '-';
  const text = jsonOf(result, isResultShortened);
  return text.length > MAX_RESULT ? `${text.slice(0, MAX_RESULT).toWellFormed()}…` : text;
}

function timeCells({ startedAt, endedAt }: StepDescription | UndoDescription): readonly string[] {
  if (startedAt === null) return ['-', '-'];
  return [timeOf(startedAt), endedAt === null ? '-' : durationOf(endedAt - startedAt)];
}

/** A shortened value is the beginning of its JSON text. */
function jsonOf(value: unknown, isShortened: boolean): string {
  return isShortened ? String(value) : JSON.stringify(value);
}

function errorText({ name, message }: RunError): string {
  return `${name}: ${message}`;
}

function timeOf(time: number): string {
  return new Date(time).toISOString();
}
