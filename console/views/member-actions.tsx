/** Changes of the members. Each shows the quorum before and after it. */
import { useState } from 'preact/hooks';
import type { JSX } from 'preact';

import { announce, change } from '../tab/changes.ts';
import { connection } from '../tab/live.ts';
import { ChangeButton } from '../parts/change-button.tsx';
import { Copy } from '../parts/copy.tsx';
import { QuorumBar } from '../parts/quorum-bar.tsx';
import { quorumOf } from '../state/cluster-status.ts';
import { commandLine } from '../state/command-line.ts';
import { moment } from '../state/format.ts';
import type { Cluster, Member } from '../state/types.ts';

interface Props {
  readonly cluster: Cluster;
  readonly member: Member;
}

export function MemberActions({ cluster, member }: Props): JSX.Element | null {
  const { name, role, health } = member;
  if (role === 'agent') return null;
  const path = `/v1/cluster/members/${encodeURIComponent(name)}`;
  const others = cluster.members.filter((each) => each !== member);
  const changedTo = (next: 'voter' | 'learner'): readonly Member[] => [...others, { ...member, role: next }];
  const command = (action: string): string => commandLine(['kvorum', 'member', action, name]);
  return (
    <div class="buttons">
      {role === 'voter' && health !== 'unreachable' && cluster.leader !== name && (
        <ChangeButton
          title="Transfer leadership"
          command={`curl -X POST ${connection.home}/v1/cluster/transfer-leadership -H 'Content-Type: application/json' -d '{"to":"${name}"}'`}
          run={async () => {
            await change({ method: 'POST', path: '/v1/cluster/transfer-leadership', json: { to: name } });
            announce(`Leadership transferred to ${name}`);
          }}
        >
          <p>
            {cluster.leader} stops leading. Writes wait for a moment until {name} leads.
          </p>
        </ChangeButton>
      )}
      {role === 'learner' && !member.isSpare && !member.isGone && (
        <ChangeButton
          title="Promote"
          command={command('promote')}
          run={async () => {
            await change({ method: 'POST', path: `${path}/promote` });
            announce(`${name} promoted to voter`);
          }}
        >
          <BeforeAndAfter before={cluster.members} after={changedTo('voter')} />
        </ChangeButton>
      )}
      {role === 'voter' && others.some((each) => each.role === 'voter') && (
        <ChangeButton
          title="Demote"
          command={command('demote')}
          run={async () => {
            await change({ method: 'POST', path: `${path}/demote` });
            announce(`${name} demoted to learner`);
          }}
        >
          <BeforeAndAfter before={cluster.members} after={changedTo('learner')} />
        </ChangeButton>
      )}
      <ChangeButton
        title="Remove"
        isDanger
        confirm={name}
        command={command('remove')}
        run={async () => {
          await change({ method: 'DELETE', path });
          announce(`${name} removed`);
        }}
      >
        <p>A removed member cannot return.</p>
        <BeforeAndAfter before={cluster.members} after={others} />
      </ChangeButton>
    </div>
  );
}

interface QuorumProps {
  readonly before: readonly Member[];
  readonly after: readonly Member[];
}

function BeforeAndAfter({ before, after }: QuorumProps): JSX.Element {
  return (
    <>
      <QuorumBar title="Quorum before" quorum={quorumOf(before)} />
      <QuorumBar title="Quorum after" quorum={quorumOf(after)} />
    </>
  );
}

interface JoinToken {
  readonly token: string;
  readonly expiresMs: number;
}

export function JoinTokenButton(): JSX.Element {
  const [created, setCreated] = useState<JoinToken | null>(null);
  return (
    <>
      <ChangeButton
        title="Create join token"
        command="kvorum token create"
        run={async () => {
          setCreated((await change<JoinToken>({ method: 'POST', path: '/v1/cluster/tokens', json: {} })).data);
        }}
      >
        <p>For an hour, nodes can join with the token in place of the cluster secret. It cannot be revoked.</p>
      </ChangeButton>
      {created !== null && (
        <div class="command token-shown" role="status">
          <header>
            <span>This token is shown only once. It expires at {moment(created.expiresMs, Date.now())}.</span>
            <Copy text={created.token} />
            <button type="button" class="btn" onClick={() => setCreated(null)}>
              Hide
            </button>
          </header>
          <code>{created.token}</code>
        </div>
      )}
    </>
  );
}
