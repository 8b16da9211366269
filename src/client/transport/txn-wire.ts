/** Converts transactions and their answers between the client and the JSON of the HTTP API. */
import { textOf } from '../../base/utf8.ts';
import type { TxnAnswerStep, TxnCompare, TxnRequest, TxnRequestStep, Value } from './api.ts';
import { array, entryOrNull, keyJson, listed, number, object, prevOf, spanJson, type Json } from './wire-json.ts';

export function txnAnswerStep(value: unknown): TxnAnswerStep {
  const json = object(value, 'a response');
  if ('put' in json) return { put: prevOf(object(json['put'], 'put')) };
  if ('delete' in json) {
    const body = object(json['delete'], 'delete');
    return { delete: { deleted: number(body, 'deleted'), ...prevOf(body) } };
  }
  if ('get' in json) return { get: entryOrNull(json['get']) };
  const body = object(json['range'], 'range');
  return { range: { entries: array(body, 'entries').map(listed), count: number(body, 'count') } };
}

function valueJson(value: Value): Json {
  const text = typeof value === 'string' ? value : textOf(value);
  return text === null ? { value: (value as Uint8Array).toBase64(), encoding: 'base64' } : { value: text };
}

export function txnJson(request: TxnRequest): Json {
  return {
    if: request.if.map(compareJson),
    then: request.then.map(stepJson),
    else: request.else.map(stepJson),
  };
}

function compareJson(compare: TxnCompare): Json {
  if (compare.target === 'number') return { ...compare, ...keyJson('key', compare.key) };
  const { target, operator: op } = compare;
  if (target === 'token') return { lock: compare.lock, target, op, value: compare.value };
  if (target === 'range') return { ...spanJson(compare), target, op, value: compare.value };
  if (target === 'shard') {
    const { space, shard, value } = compare;
    return { space, shard, target, op, value };
  }
  const key = keyJson('key', compare.key);
  return target === 'value'
    ? { ...key, target, op, ...valueJson(compare.value) }
    : { ...key, target, op, value: compare.value };
}

function stepJson(step: TxnRequestStep): Json {
  if ('put' in step) {
    const { key, value, contentType, lease, prev } = step.put;
    return { put: { ...keyJson('key', key), ...valueJson(value), contentType, lease, prev } };
  }
  if ('delete' in step) {
    const { delete: what } = step;
    return { delete: 'key' in what ? { ...keyJson('key', what.key), prev: what.prev } : spanJson(what) };
  }
  if ('add' in step) return { add: { ...step.add, ...keyJson('key', step.add.key) } };
  if ('get' in step) return { get: keyJson('key', step.get.key) };
  const { limit, keysOnly, ...span } = step.range;
  return { range: { ...spanJson(span), limit, keysOnly } };
}
