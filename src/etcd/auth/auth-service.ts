/** Answers etcd's Auth service from the access policy. */
import { OPEN_POLICY, type NodeAccess, type PolicyEdit } from '../../api/access.ts';
import type { ApiGate } from '../../api/api-gate.ts';
import type { CallOptions } from '../../api/calls.ts';
import { KvorumError } from '../../errors.ts';
import { rulesOf, type AccessPolicy } from '../../machine/access/policy.ts';
import { EtcdError, etcdError } from '../errors.ts';
import type { Call, RequestOf, ResponseOf, Service } from '../handler.ts';
import type { Message } from '../messages.ts';
import { fromEtcdPermission, keysOf, toEtcdPermission } from './etcd-permissions.ts';
import * as edits from './policy-edits.ts';

export const authService: Service = (gate) => {
  const change = (call: Call, subject: PolicyEdit['subject'], apply: PolicyEdit['apply']) =>
    edit(gate, call, { subject, apply });
  return {
    Authenticate: (request, call) => authenticate(gate, request, call),
    AuthEnable: (_, call) => change(call, { change: 'AuthEnable' }, edits.enable),
    AuthDisable: (_, call) => change(call, { change: 'AuthDisable' }, edits.disable),
    AuthStatus: async (_, call) => {
      const access = accessIn(gate);
      await access.refresh(optionsOf(call));
      // Refuses a token that has ended. Any caller can learn the rest by trying.
      access.check([]);
      const enabled = (access.policy() ?? OPEN_POLICY).open !== true;
      return { header: call.header(), enabled, authRevision: Math.max(1, access.revision) };
    },

    UserAdd: ({ name, options, ...given }, call) =>
      edit(gate, call, {
        subject: { change: 'UserAdd', name },
        apply: (policy) => edits.addUser(policy, name),
        ...(options?.noPassword !== true && { password: { name, text: plainPassword(given) } }),
      }),
    UserChangePassword: ({ name, ...given }, call) =>
      edit(gate, call, {
        subject: { change: 'UserChangePassword', name },
        apply: (policy) => {
          edits.userOf(policy, name);
          return policy;
        },
        password: { name, text: plainPassword(given) },
      }),
    UserDelete: ({ name }, call) =>
      change(call, { change: 'UserDelete', name }, (policy) => edits.deleteUser(policy, name)),
    UserGrantRole: ({ user: name, role }, call) =>
      change(call, { change: 'UserGrantRole', name, role }, (policy) => edits.grantRole(policy, name, role)),
    UserRevokeRole: ({ name, role }, call) =>
      change(call, { change: 'UserRevokeRole', name, role }, (policy) => edits.revokeRole(policy, name, role)),
    UserGet: async ({ name }, call) => {
      const policy = await readPolicy(gate, call, (caller) => caller === name);
      return { header: call.header(), roles: edits.roleNamesOf(edits.userOf(policy, name)) };
    },
    UserList: async (_, call) => {
      const { principals } = await readPolicy(gate, call);
      return { header: call.header(), users: edits.sortedNames(Object.keys(principals)) };
    },

    RoleAdd: ({ name: role }, call) =>
      change(call, { change: 'RoleAdd', role }, (policy) => edits.addRole(policy, role)),
    RoleDelete: ({ role }, call) =>
      change(call, { change: 'RoleDelete', role }, (policy) => edits.deleteRole(policy, role)),
    RoleGrantPermission: ({ name: role, perm }, call) => {
      const permission = perm === undefined ? null : fromEtcdPermission(perm);
      if (permission === null) throw etcdError('noPermission');
      const subject = { change: 'RoleGrantPermission', role, permission: JSON.stringify(permission) };
      return change(call, subject, (policy) => edits.grantPermission(policy, role, permission));
    },
    RoleRevokePermission: (request, call) => {
      const { role } = request;
      const keys = keysOf(request);
      const subject = { change: 'RoleRevokePermission', role, permission: JSON.stringify(keys) };
      return change(call, subject, (policy) => edits.revokePermission(policy, role, keys));
    },
    RoleGet: async ({ role }, call) => {
      const hasRole = (caller: string, policy: AccessPolicy): boolean =>
        edits.roleNamesOf(rulesOf(policy, caller) ?? {}).includes(role);
      const policy = await readPolicy(gate, call, hasRole);
      return { header: call.header(), perm: edits.roleOf(policy, role).map(toEtcdPermission) };
    },
    RoleList: async (_, call) => {
      const { keyRoles = {} } = await readPolicy(gate, call);
      return { header: call.header(), roles: edits.sortedNames(Object.keys(keyRoles)) };
    },
  };
};

async function authenticate(
  gate: ApiGate,
  { name, password }: RequestOf<'Authenticate'>,
  call: Call,
): Promise<ResponseOf<'Authenticate'>> {
  const { httpTokens } = gate;
  // A password is the only credential that most clients of etcd can send.
  if (httpTokens?.has(password) === true) return { header: call.header(), token: password };
  await gate.access?.refresh(optionsOf(call));
  // After this answer a client calls without a token, which not every listener admits.
  if (
    gate.admitsAnonymous(call.isSecure) &&
    gate.access !== null &&
    (gate.access.policy() ?? OPEN_POLICY).open === true
  ) {
    throw etcdError('authNotEnabled');
  }
  try {
    const { token } = await accessIn(gate).logIn(name, password, { ...optionsOf(call), from: call.address });
    return { header: call.header(), token };
  } catch (error) {
    throw KvorumError.is(error, 'ERR_FORBIDDEN') ? etcdError('authFailed', { cause: error }) : withAdvice(error);
  }
}

/** Ignoring a hash would set the empty password. */
function plainPassword({ password, hashedPassword }: { password: string; hashedPassword: string }): string {
  if (hashedPassword === '') return password;
  throw new EtcdError('UNIMPLEMENTED', 'kvorum: bcrypt hashes cannot be checked: send the password itself');
}

async function edit(gate: ApiGate, call: Call, change: PolicyEdit): Promise<{ header: Message<'ResponseHeader'> }> {
  try {
    const { revision } = await accessIn(gate).edit(change, optionsOf(call));
    return { header: call.header(revision) };
  } catch (error) {
    throw withAdvice(error);
  }
}

/** Returns the newest policy to an admin, or to a caller that asks about itself. */
async function readPolicy(
  gate: ApiGate,
  call: Call,
  isOwn: (caller: string, policy: AccessPolicy) => boolean = () => false,
): Promise<AccessPolicy> {
  const access = accessIn(gate);
  await access.refresh(optionsOf(call));
  const policy = access.policy() ?? OPEN_POLICY;
  if (call.caller === null || !isOwn(call.caller.name, policy)) {
    return (await access.get(optionsOf(call))).policy ?? OPEN_POLICY;
  }
  // Refuses a token that has ended.
  access.check([]);
  return policy;
}

function accessIn({ access, node }: ApiGate): NodeAccess {
  if (access !== null) return access;
  throw new EtcdError('FAILED_PRECONDITION', `kvorum: ${node.name} is an agent and has no access policy: ask a member`);
}

function optionsOf({ signal, timeoutMs }: Call): CallOptions {
  return { signal, timeoutMs };
}

/** Passes on the message about a missing secret. */
function withAdvice(error: unknown): unknown {
  if (!KvorumError.is(error, 'ERR_CONFIG')) return error;
  return new EtcdError('FAILED_PRECONDITION', `kvorum: ${error.message}`, { cause: error });
}
