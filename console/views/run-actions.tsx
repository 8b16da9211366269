/** Buttons that repair a run: cancel, retry, settle, undo and restart. */
import { useId, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { awaitedBeforeEnd, concernsUndo, readRun, repairRun, unsettledSteps } from '../../src/kit/browser-tools.ts';
import type { RepairAction, RunDescription } from '../../src/kit/browser-tools.ts';
import { announce, minutesLeft } from '../tab/changes.ts';
import { Name } from '../parts/basics.tsx';
import { ChangeDialog, ReadOnlyHint, Trigger } from '../parts/change-button.tsx';
import { repairClient } from '../tab/repair-client.ts';
import { actionsOf, repairCommand, repairOf } from '../state/repair-form.ts';
import type { RepairFields } from '../state/repair-form.ts';

const ACTIONS = {
  retry: { title: 'Retry now', done: 'is tried again', isDanger: false },
  settle: { title: 'Settle step', done: 'settled', isDanger: false },
  undo: { title: 'Release undos', done: 'is being undone', isDanger: true },
  restart: { title: 'Restart run', done: 'restarted', isDanger: false },
  cancel: { title: 'Cancel run', done: 'cancelled', isDanger: true },
} as const;

interface Props {
  readonly service: string;
  readonly run: RunDescription;
  /** Called after a repair. */
  readonly onChange: () => void;
}

export function RunActions(props: Props): JSX.Element {
  // The dialog stays if the state of the run changes, so that it can show a refusal.
  const [action, setAction] = useState<RepairAction | null>(null);
  const actions = actionsOf(props.run);
  return (
    <>
      {actions.length > 0 && <ReadOnlyHint />}
      {actions.length > 0 && minutesLeft.value !== null && (
        <div class="buttons">
          {actions.map((each) => (
            <Trigger key={each} {...ACTIONS[each]} onClick={() => setAction(each)} />
          ))}
        </div>
      )}
      {action !== null && <RepairDialog {...props} action={action} onClose={() => setAction(null)} />}
    </>
  );
}

interface DialogProps extends Props {
  readonly action: RepairAction;
  readonly onClose: () => void;
}

function RepairDialog({ service, run: present, action, onChange, onClose }: DialogProps): JSX.Element {
  // The repair is for the run as the user has seen it. The kit refuses it for another run.
  const [run] = useState(present);
  const steps = unsettledSteps(run);
  const [fields, setFields] = useState<RepairFields>({ step: steps[0] ?? '', note: '', json: '' });
  const listId = useId();
  const { flow, id } = run;
  const { title, done, isDanger } = ACTIONS[action];
  const name = <Name text={`${flow} ${id}`} />;
  const submit = async (): Promise<void> => {
    const given = repairOf(action, fields);
    const repair = given.action === 'settle' ? { ...given, hasFailed: run.error !== null } : given;
    const settings = { author: 'console', startedAt: run.startedAt };
    const { isApplied } = await repairRun(repairClient, { service, flow, id }, repair, settings);
    // The run stays open until its undos have ended. If the read fails, the page shows that later.
    const after = action === 'cancel' ? await readRun(repairClient, { service, flow, id }).catch(() => run) : null;
    const awaited = after?.endedAt === null ? (awaitedBeforeEnd(after) ?? 'its undos') : null;
    const text = awaited === null ? done : `is cancelled, but still open: it waits for ${awaited}`;
    announce(isApplied ? `${flow} ${id} ${text}` : `Requested: it takes effect as soon as ${service} can perform it`);
    onChange();
  };
  const field = (key: 'step' | 'note' | 'json', label: string, isRequired = false): JSX.Element => (
    <label class="field">
      {label}
      <input
        type="text"
        value={fields[key]}
        required={isRequired}
        list={key === 'step' ? listId : undefined}
        autocomplete="off"
        spellcheck={key === 'note'}
        onInput={({ currentTarget: { value } }) => setFields((before) => ({ ...before, [key]: value }))}
      />
    </label>
  );
  const choice = (
    label: string,
    isChosen: boolean,
    change: (isChosen: boolean) => Partial<RepairFields>,
  ): JSX.Element => (
    <label class="check" key={label}>
      <input
        type="checkbox"
        checked={isChosen}
        onChange={({ currentTarget: { checked } }) => setFields((before) => ({ ...before, ...change(checked) }))}
      />
      {label}
    </label>
  );
  const { step, json, withoutEffect = false, repeat = [] } = fields;
  const hasOutcome = run.error === null || (run.stop?.kind === 'unknownOutcome' && run.stop.of !== 'undo');
  const isUndo = concernsUndo(run, {
    action: 'settle',
    step,
    note: '',
    withoutEffect,
    result: json.trim() || undefined,
  });
  const command = repairCommand(action, { service, flow, id }, fields);
  return (
    <ChangeDialog {...{ title, isDanger, command, onClose }} run={submit}>
      {action === 'cancel' && (
        <>
          <p>{name} ends when its finished steps are undone. A step in progress is awaited first.</p>
          {field('note', 'Reason (optional)')}
        </>
      )}
      {action === 'retry' && <p>The failing step or undo of {name} is tried at once, with the same idempotency key.</p>}
      {action === 'settle' && (
        <>
          <p>
            {isUndo ? 'The undo of the step' : 'The step'} counts as {withoutEffect ? 'failed' : 'done'}, and is not
            tried again. {name} then continues. Settle first, and then do the work by hand: an attempt that is under way
            may still succeed.
          </p>
          {field('step', 'Step', true)}
          <datalist id={listId}>
            {steps.map((each) => (
              <option key={each} value={each} />
            ))}
          </datalist>
          {hasOutcome &&
            choice('The step has had no effect', withoutEffect, (isChosen) => ({ withoutEffect: isChosen }))}
          {hasOutcome && !withoutEffect && field('json', 'Result as JSON (optional)')}
          {field('note', 'Note: what you do in its place', true)}
        </>
      )}
      {action === 'undo' && <p>{name} ends, and its undos run, although an irreversible step keeps its effect.</p>}
      {action === 'restart' && (
        <>
          <p>{name} begins anew under new idempotency keys, so all its steps take effect again.</p>
          {run.lastingSteps?.map((each) =>
            choice(`Repeat ${each}, which has taken effect and was not undone`, repeat.includes(each), (isChosen) => ({
              repeat: isChosen ? [...repeat, each] : repeat.filter((other) => other !== each),
            })),
          )}
          {field('json', 'New input as JSON (optional)')}
        </>
      )}
    </ChangeDialog>
  );
}
