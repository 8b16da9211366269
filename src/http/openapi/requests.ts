/**
 * Fields of the request bodies that only HTTP has in this form. They parse the bodies, and describe
 * them in the OpenAPI document. All other bodies follow from api/fields.ts.
 */
import { MAX_SHARDS } from '../../shard/hash.ts';
import {
  DEFAULT_PAGE,
  MAX_CONTENT_TYPE_LENGTH,
  MAX_NAME_BYTES,
  MAX_PAGE,
  MAX_TTL_MS,
  MAX_WEIGHT,
  MIN_TTL_MS,
} from '../../api/limits.ts';
import {
  choiceField,
  durationField,
  flagField,
  idField,
  integerField,
  listField,
  numbersField,
  type Field,
  objectField,
  required,
  textField,
} from '../request/body.ts';

import {
  MAX_ADDRESS_BYTES,
  MAX_METADATA_BYTES,
  MAX_NOTE_BYTES,
  MAX_VERSION_BYTES,
  STATUSES,
} from '../../client/services/instance.ts';

/** Maximum length of the name of a node, in bytes. Ids are shorter. */
const MAX_MEMBER_BYTES = 63;
/** Above the length of a peer id, which has 52 characters. */
const MAX_PEER_ID_BYTES = 128;
/** Host names have up to 253 characters; the rest is for the port. */
const MAX_PEER_ADDRESS_BYTES = 261;

export const TRANSFER = {
  to: textField('Name of the new leader; default: the nearest fit voter', { minBytes: 1 }),
};

const memberName = (description: string) =>
  required(textField(description, { minBytes: 1, maxBytes: MAX_MEMBER_BYTES }));

export const ADD_MEMBER = {
  name: memberName('Its name, unique in the cluster'),
  peerId: required(textField('Its libp2p peer id, base58', { minBytes: 1, maxBytes: MAX_PEER_ID_BYTES })),
  address: required(
    textField('HOST:PORT under which other members reach its peer port', {
      minBytes: 1,
      maxBytes: MAX_PEER_ADDRESS_BYTES,
    }),
  ),
  role: choiceField('voter: a learner that is promoted once it has caught up; learner: stays a learner', [
    'voter',
    'learner',
  ]),
  replaces: textField(
    'Id or name of the member that it replaces once it has caught up. A member of the same name is removed at once',
    { minBytes: 1, maxBytes: MAX_MEMBER_BYTES },
  ),
};

export const REPLACE_MEMBER = { by: memberName('Id or name of the member that replaces it') };

export const COMPACT = { revision: required(integerField('The oldest revision that stays readable', 1)) };

const note = textField('Reason for the status', { maxBytes: MAX_NOTE_BYTES });

export const REGISTER = {
  address: required(
    textField('Address of the instance: HOST:PORT, or a URL', { minBytes: 1, maxBytes: MAX_ADDRESS_BYTES }),
  ),
  version: textField('Version of the program', { minBytes: 1, maxBytes: MAX_VERSION_BYTES }),
  weight: integerField('Share of the requests, relative to the other instances', 1, MAX_WEIGHT, { default: 1 }),
  metadata: objectField('Further properties of the instance', MAX_METADATA_BYTES),
  status: choiceField('Health of the instance. Default: passing', STATUSES),
  note,
  node: idField('Id of the node or agent in whose process it runs, if any'),
  lease: idField('Id of an existing lease, with which the registration ends. Default: a new lease'),
  ttl: durationField('Time to live of the new lease; not together with lease', MIN_TTL_MS, MAX_TTL_MS, '15s'),
};

export const REPORT = {
  status: required(choiceField('Health of the instance', STATUSES)),
  note,
  lease: idField('Lease of the instance. A registration with another lease is not changed'),
};

// --- shard spaces --------------------------------------------------------------------------------

const shardToken = required(integerField('Token of the ownership', 1));
const shardNumber = required(integerField('Number of the shard, from 0', 0, MAX_SHARDS - 1));

export const SYNC_SHARDS = {
  lease: required(idField('Lease of the instance')),
  seenVersion: required(integerField('Newest space version that the instance has processed', 0)),
  released: listField(
    'Shards that the instance has stopped to work on',
    { shard: shardNumber, token: shardToken },
    MAX_SHARDS,
  ),
  leaving: flagField('The instance leaves: its other shards drain, and it gets no new ones'),
  loads: numbersField(
    'Units of work per second by shard, for dashboards. Shards that are left out have no load. Absent: as last reported',
    MAX_SHARDS,
  ),
};

export const MOVE_SHARD = {
  shard: shardNumber,
  to: required(
    textField('Name or lease of the instance that gets the shard', { minBytes: 1, maxBytes: MAX_NAME_BYTES }),
  ),
};

export const NOTHING = {};

// --- parts of a transaction, used by txn-json.ts -------------------------------------------------

const keyEncoding = choiceField('Encoding of key, prefix, start and end', ['utf8', 'base64url']);
const encoding = choiceField('Encoding of value', ['utf8', 'base64']);
const key = required(textField('The key, in the encoding of keyEncoding'));
const prev = flagField('Return the previous entry, null for none');
const end = textField('End of the range, exclusive. Default: no end');

export const TXN_PUT = {
  key,
  keyEncoding,
  value: required(textField('The value, in the encoding of encoding')),
  encoding,
  contentType: textField('Media type, stored with the value', { minBytes: 1, maxBytes: MAX_CONTENT_TYPE_LENGTH }),
  lease: idField('Id of a lease: the key is deleted when it ends'),
  prev,
};

const anyInteger = (description: string): Field<number> => integerField(description, Number.MIN_SAFE_INTEGER);

export const TXN_ADD = { key, keyEncoding, amount: required(anyInteger('Integer to add; may be negative')) };

export const TXN_NUMBER = {
  key,
  keyEncoding,
  min: anyInteger('Smallest number for which the condition holds'),
  max: anyInteger('Largest number for which the condition holds'),
};

export const TXN_GET = { key, keyEncoding };

/** The prefix must not be empty, so that an empty variable in a script does not delete all keys. */
export const TXN_DELETE = {
  key: textField('One key'),
  prefix: textField('All keys with this prefix, which must not be empty', { minBytes: 1 }),
  start: textField('Start of the range, inclusive; empty: the first key'),
  end,
  keyEncoding,
  prev,
};

export const TXN_SPAN = {
  prefix: textField('All keys with this prefix; empty: all keys'),
  start: textField('Start of the range, inclusive'),
  end,
  keyEncoding,
};

export const TXN_RANGE = {
  ...TXN_SPAN,
  limit: integerField('Maximum number of entries', 1, MAX_PAGE, { default: DEFAULT_PAGE }),
  keysOnly: flagField('Leave out values and content types'),
};
