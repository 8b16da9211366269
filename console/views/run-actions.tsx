/** Buttons that repair a run: cancel, retry, settle and restart. */
import { useId, useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { repairRun, unsettledSteps } from '../../src/kit/browser-tools.ts';
import type { RepairAction, RunDescription } from '../../src/kit/browser-tools.ts';
import { announce, minutesLeft } from '../tab/changes.ts';
import { Name } from '../parts/basics.tsx';
import { ChangeDialog, Trigger } from '../parts/change-button.tsx';
import { repairClient } from '../tab/repair-client.ts';
import { actionsOf, repairCommand, repairOf } from '../state/repair-form.ts';
import type { RepairFields } from '../state/repair-form.ts';

const ACTIONS = {
  retry: { title: 'Retry now', done: 'is tried again', isDanger: false },
  settle: { title: 'Settle step', done: 'settled', isDanger: false },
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
  const actions = minutesLeft.value === null ? [] : actionsOf(props.run);
  return (
    <>
      {actions.length > 0 && (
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
    const repair = given.action === 'settle' ? { ...given, isUndo: run.error !== null } : given;
    const settings = { author: 'console', startedAt: run.startedAt };
    const { isApplied } = await repairRun(repairClient, { service, flow, id }, repair, settings);
    announce(isApplied ? `${flow} ${id} ${done}` : `Requested: it takes effect as soon as ${service} can perform it`);
    onChange();
  };
  const field = (key: keyof RepairFields, label: string, isRequired = false): JSX.Element => (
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
  const command = repairCommand(action, { service, flow, id }, fields);
  return (
    <ChangeDialog {...{ title, isDanger, command, onClose }} run={submit}>
      {action === 'cancel' && (
        <>
          <p>{name} ends, and its finished steps are undone.</p>
          {field('note', 'Reason (optional)')}
        </>
      )}
      {action === 'retry' && <p>The failing step or undo of {name} is tried at once, with the same idempotency key.</p>}
      {action === 'settle' && (
        <>
          <p>
            {run.error === null ? 'The step' : 'The undo of the step'} counts as done, and is not tried again. {name}{' '}
            then continues. Settle first, and then do the work by hand: an attempt that is under way may still succeed.
          </p>
          {field('step', 'Step', true)}
          <datalist id={listId}>
            {steps.map((step) => (
              <option key={step} value={step} />
            ))}
          </datalist>
          {run.error === null && field('json', 'Result as JSON (optional)')}
          {field('note', 'Note: what you do in its place', true)}
        </>
      )}
      {action === 'restart' && (
        <>
          <p>{name} begins anew under new idempotency keys, so all its steps take effect again.</p>
          {field('json', 'New input as JSON (optional)')}
        </>
      )}
    </ChangeDialog>
  );
}
