/** Cases of the Auth service. Each leaves authentication disabled, without users and roles. */
import type { Message } from '../grpc-client.ts';
import type { Case, Side } from '../side.ts';

type Caller = (name: string, request?: Message) => Promise<Message>;

/** A change of users or roles takes a revision in Kvorum. Only one case shows that. */
const REVISIONS = new Set(['revision', 'create_revision', 'mod_revision', 'authRevision']);

function masked(answer: Message): Message {
  const text = JSON.stringify(answer, (name, value: unknown) =>
    REVISIONS.has(name) || name === 'token' ? 'set' : value,
  );
  return JSON.parse(text) as Message;
}

/** Returns a function that makes and records calls with a token. */
function callerOf(side: Side, who: string, token?: string): Caller {
  return async (name, request = {}) => {
    const answer = await side.client.call(name, request, token === undefined ? {} : { metadata: { token } });
    side.record(`${who}: ${name} ${JSON.stringify(request)}`, masked(answer));
    return answer;
  };
}

async function tokenOf(side: Side, name: string, password = `${name}'s`): Promise<string> {
  return (await callerOf(side, 'nobody')('Auth.Authenticate', { name, password }))['token'] as string;
}

async function logIn(side: Side, name: string, password?: string): Promise<Caller> {
  return callerOf(side, name, await tokenOf(side, name, password));
}

async function removeAll({ client }: Side): Promise<void> {
  for (const name of (await client.call('Auth.UserList'))['users'] ?? [])
    await client.call('Auth.UserDelete', { name });
  for (const role of (await client.call('Auth.RoleList'))['roles'] ?? [])
    await client.call('Auth.RoleDelete', { role });
}

function disabled(name: string, run: (call: Caller, side: Side) => Promise<void>): Case {
  return {
    name,
    run: async (side) => {
      try {
        await run(callerOf(side, 'nobody'), side);
      } finally {
        await removeAll(side);
      }
    },
  };
}

/** Runs with authentication, and with `alice`, whose role `shop` has these permissions. */
function enabled(name: string, perms: readonly Message[], run: (root: Caller, side: Side) => Promise<void>): Case {
  return disabled(name, async (call, side) => {
    for (const user of ['root', 'alice']) await call('Auth.UserAdd', { name: user, password: `${user}'s` });
    await call('Auth.RoleAdd', { name: 'shop' });
    for (const perm of perms) await call('Auth.RoleGrantPermission', { name: 'shop', perm });
    await call('Auth.UserGrantRole', { user: 'root', role: 'root' });
    await call('Auth.UserGrantRole', { user: 'alice', role: 'shop' });
    await call('Auth.AuthEnable');
    const root = await logIn(side, 'root');
    try {
      await run(root, side);
    } finally {
      await root('Auth.AuthDisable');
    }
  });
}

const NO_PASSWORD = { no_password: true };
const SHOP = [{ permType: 'Readwrite', key: 'shop/', range_end: 'shop0' }];

/** Cases of the short run. All together take many seconds, since passwords are hashed. */
const SHORT = ['Auth: roles and permissions', 'Auth: management with authentication', 'Auth: permissions for keys'];

const CASES: readonly Case[] = [
  disabled('Auth: users', async (call) => {
    await call('Auth.UserList');
    await call('Auth.UserAdd', { name: '', password: 'x' });
    for (const name of ['bob', 'Zoe', 'alice', 'bob', 'constructor']) {
      await call('Auth.UserAdd', { name, options: NO_PASSWORD });
    }
    await call('Auth.UserList');
    for (const name of ['bob', 'nobody', '', 'toString']) {
      await call('Auth.UserGet', { name });
      await call('Auth.UserChangePassword', { name, password: 'x' });
      await call('Auth.UserDelete', { name });
    }
    await call('Auth.UserList');
    await call('Auth.Authenticate', { name: 'alice', password: 'x' });
    await call('Auth.AuthDisable');
  }),

  disabled('Auth: roles and permissions', async (call) => {
    await call('Auth.RoleList');
    for (const name of ['', 'b', 'a', 'b', 'grün: 1', '__proto__']) await call('Auth.RoleAdd', { name });
    await call('Auth.RoleList');
    const perms = [
      { permType: 'Write', key: 'm' },
      { permType: 'Read', key: 'c', range_end: 'd' },
      { permType: 'Readwrite', key: 'c', range_end: 'e' },
      { permType: 'Readwrite', key: 'm' },
      { permType: 'Read', key: '\xff\x00', range_end: '\0' },
    ];
    for (const perm of perms) {
      await call('Auth.RoleGrantPermission', { name: 'a', perm });
      await call('Auth.RoleGet', { role: 'a' });
    }
    for (const { key, range_end } of [...perms.slice(1, 5), { key: 'c' }, perms[1]!]) {
      await call('Auth.RoleRevokePermission', { role: 'a', key, range_end });
      await call('Auth.RoleGet', { role: 'a' });
    }
    for (const role of ['missing', '', 'root', '__proto__']) {
      await call('Auth.RoleGrantPermission', { name: role, perm: perms[0] });
      await call('Auth.RoleGet', { role });
      await call('Auth.RoleRevokePermission', { role, key: 'm' });
      await call('Auth.RoleDelete', { role });
    }
  }),

  disabled('Auth: odd requests', async (call) => {
    await call('Auth.RoleAdd', { name: 'a' });
    for (const perm of [{ key: 'z', range_end: 'a' }, { key: '' }])
      await call('Auth.RoleGrantPermission', { name: 'a', perm });
    await call('Auth.AuthStatus');
  }),

  enabled('Auth: calls that need no permission', SHOP, async (_, side) => {
    for (const token of [await tokenOf(side, 'root'), await tokenOf(side, 'alice'), undefined]) {
      const options = token === undefined ? {} : { metadata: { token } };
      for (const name of ['Auth.AuthStatus', 'Cluster.MemberList', 'Maintenance.Status', 'Maintenance.Alarm']) {
        const { error, enabled: isEnabled } = await side.client.call(name, {}, options);
        side.record(name, error ?? { isEnabled });
      }
    }
  }),

  disabled('Auth: roles of users', async (call) => {
    await call('Auth.UserAdd', { name: 'alice', options: NO_PASSWORD });
    for (const name of ['z', 'a', 'root']) await call('Auth.RoleAdd', { name });
    await call('Auth.UserGrantRole', { user: 'nobody', role: 'missing' });
    await call('Auth.UserRevokeRole', { name: 'nobody', role: 'a' });
    for (const role of ['z', 'root', 'a', 'a', 'missing', ''])
      await call('Auth.UserGrantRole', { user: 'alice', role });
    await call('Auth.UserGet', { name: 'alice' });
    for (const role of ['z', 'z', 'missing']) await call('Auth.UserRevokeRole', { name: 'alice', role });
    for (const role of ['a', 'root']) {
      await call('Auth.RoleDelete', { role });
      await call('Auth.UserGet', { name: 'alice' });
    }
    await call('Auth.AuthEnable');
    await call('Auth.UserAdd', { name: 'root', options: NO_PASSWORD });
    await call('Auth.AuthEnable');
  }),

  enabled('Auth: management with authentication', SHOP, async (root, side) => {
    await root('Auth.AuthEnable');
    await root('Auth.UserDelete', { name: 'root' });
    await root('Auth.UserRevokeRole', { name: 'root', role: 'root' });
    await root('Auth.RoleDelete', { role: 'root' });
    await root('Auth.RoleAdd', { name: 'other' });
    for (const call of [await logIn(side, 'alice'), callerOf(side, 'nobody'), callerOf(side, 'wrong', 'wrong.1')]) {
      for (const name of ['alice', 'root', 'missing']) await call('Auth.UserGet', { name });
      for (const role of ['shop', 'other', 'missing']) await call('Auth.RoleGet', { role });
      for (const name of ['AuthEnable', 'AuthDisable', 'UserList', 'RoleList']) await call(`Auth.${name}`);
      await call('Auth.UserAdd', { name: 'bob', password: 'x' });
      await call('Auth.UserChangePassword', { name: 'alice', password: 'x' });
      await call('Auth.UserDelete', { name: 'alice' });
      await call('Auth.UserGrantRole', { user: 'alice', role: 'root' });
      await call('Auth.UserRevokeRole', { name: 'alice', role: 'shop' });
      await call('Auth.RoleAdd', { name: 'own' });
      await call('Auth.RoleDelete', { role: 'shop' });
      await call('Auth.RoleGrantPermission', { name: 'shop', perm: { key: 'a' } });
      await call('Auth.RoleRevokePermission', { role: 'shop', key: 'shop/', range_end: 'shop0' });
      await call('KV.Range', { key: 'shop/1' });
      await call('KV.Put', { key: 'shop/1' });
    }
  }),

  enabled('Auth: passwords and tokens', SHOP, async (root, side) => {
    for (const [name, password] of [
      ['alice', 'wrong'],
      ['nobody', 'wrong'],
      ['alice', ''],
      ['', ''],
    ] as const) {
      await tokenOf(side, name, password);
    }
    const first = await logIn(side, 'alice');
    side.member = (side.member + 1) % side.clients.length;
    await root('KV.Put', { key: 'shop/1' });
    await first('KV.Range', { key: 'shop/1' });
    await root('Auth.UserChangePassword', { name: 'alice', password: 'nëw' });
    await first('KV.Range', { key: 'shop/1' });
    await first('KV.Put', { key: 'shop/1' });
    await tokenOf(side, 'alice');
    const second = await logIn(side, 'alice', 'nëw');
    await second('KV.Put', { key: 'shop/1' });
    await root('Auth.UserDelete', { name: 'alice' });
    await second('KV.Put', { key: 'shop/1' });
    await root('Auth.UserAdd', { name: 'alice', password: 'nëw' });
    await second('Auth.UserGet', { name: 'alice' });
    await root('Auth.UserAdd', { name: 'bob', options: NO_PASSWORD });
    await tokenOf(side, 'bob', '');
  }),

  enabled(
    'Auth: permissions for keys',
    [
      { permType: 'Read', key: 'a', range_end: 'c' },
      { permType: 'Readwrite', key: 'c', range_end: 'e' },
      { permType: 'Write', key: 'f', range_end: 'g' },
      { permType: 'Readwrite', key: 'k' },
      { permType: 'Read', key: 'x', range_end: '\0' },
    ],
    async (root, side) => {
      const alice = await logIn(side, 'alice');
      const ranges = ['a', 'c', 'e', 'f', 'k', 'k1', 'y', 'a e', 'a f', 'c e', 'f g', 'k l', 'x \0', '\0 \0'];
      for (const [key, range_end] of ranges.map((range) => range.split(' '))) {
        const range = { key, range_end };
        await root('KV.Put', { key, value: 'stored' });
        await alice('KV.Range', range);
        await alice('KV.Range', { ...range, count_only: true, serializable: true });
        await alice('KV.Txn', { compare: [{ ...range, target: 'Version', version: 0 }] });
        await alice('KV.Txn', { failure: [{ request_range: range }] });
        await alice('KV.Txn', { failure: [{ request_put: { key } }] });
        for (const prev_kv of [true, false]) {
          await alice('KV.Put', { key, prev_kv });
          await alice('KV.Put', { key, prev_kv, ignore_value: true });
          await alice('KV.DeleteRange', { ...range, prev_kv });
          await alice('KV.Txn', { success: [{ request_delete_range: { ...range, prev_kv } }] });
        }
      }
      await root('Auth.RoleRevokePermission', { role: 'shop', key: 'k' });
      await alice('KV.Range', { key: 'k' });
    },
  ),

  enabled('Auth: watches and snapshots', SHOP, async (root, side) => {
    const metadata = { token: await tokenOf(side, 'alice') };
    for (const key of ['other', 'shop/1']) {
      const watch = side.stream('Watch.Watch', { metadata });
      watch.send({ create_request: { key } });
      const created = side.record(`watch ${key}`, masked(await watch.next()));
      await root('KV.Put', { key });
      if (created['canceled'] !== true) side.record(`event of ${key}`, masked(await watch.next()));
    }
    for (const options of [{ metadata }, {}]) {
      const snapshot = side.stream('Maintenance.Snapshot', options);
      snapshot.send({});
      snapshot.end();
      side.record('snapshot', await snapshot.next());
    }
  }),

  enabled('Auth: stricter permissions', [...SHOP, { permType: 'Write', key: 'w' }], async (root, side) => {
    const alice = await logIn(side, 'alice');
    await root('Lease.LeaseGrant', { ID: 77, TTL: 60 });
    await alice('Lease.LeaseGrant', { ID: 78, TTL: 60 });
    await alice('KV.Put', { key: 'shop/1', lease: 78 });
    await alice('Lease.LeaseRevoke', { ID: 78 });
    await alice('Lease.LeaseRevoke', { ID: 77 });
    await root('KV.Put', { key: 'w' });
    await alice('KV.Txn', { success: [{ request_put: { key: 'w', prev_kv: true } }] });
    await alice('KV.Txn', { success: [{ request_txn: { success: [{ request_range: { key: 'other' } }] } }] });
    await root('Auth.UserAdd', { name: 'bob@example.com', options: NO_PASSWORD });
  }),

  disabled('Auth: revisions', async (_, side) => {
    const before = (await side.client.call('KV.Range', { key: 'a' }))['header'].revision as number;
    const after = (await side.client.call('Auth.RoleAdd', { name: 'a' }))['header'].revision as number;
    side.record('revisions that RoleAdd takes', after - before);
  }),
];

export const AUTH_CASES = CASES.map((each): Case => ({ ...each, isSlow: !SHORT.includes(each.name) }));
