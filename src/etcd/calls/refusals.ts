/** Special forms in which Watch, Lock and Election report errors. */
import { accessOf } from '../../api/access.ts';
import { EtcdError } from '../errors.ts';
import type { Call } from '../handler.ts';
import { clientErrorOf } from '../serving/call-errors.ts';

/** Returns the text of a Go error with a gRPC status, which clients look up in `cancel_reason`. */
export function cancelReasonOf(error: unknown, call: Call): string {
  const { status, message } = translate(error, call);
  const code = status.toLowerCase().replaceAll(/(?:^|_)(.)/gu, (_, letter: string) => letter.toUpperCase());
  return `rpc error: code = ${code} desc = ${message}`;
}

/**
 * Wraps a handler of Lock or Election. etcd reports their refusals with the status UNKNOWN. An
 * outage keeps its status, so that clients try another member.
 */
export function withUnknownStatus<Request, C extends Call, Response>(
  handler: (request: Request, call: C) => Promise<Response>,
): (request: Request, call: C) => Promise<Response> {
  return async (request, call) => {
    try {
      return await handler(request, call);
    } catch (error) {
      const { status, message, known } = translate(error, call);
      const isRefusal = known !== undefined && status !== 'UNAVAILABLE';
      throw isRefusal ? new EtcdError('UNKNOWN', message, { cause: error }) : error;
    }
  };
}

function translate(error: unknown, { node, caller }: Call): EtcdError {
  const hasToken = caller === null || caller.tokenId !== null;
  return clientErrorOf(error, { access: accessOf(node), caller, hasToken, isResumed: false, isLoginOutdated: false });
}
