/** Sends event streams and downloads, which continue after their request has freed its slot. */
import { KvorumError } from '../../errors.ts';
import type { Role } from '../../machine/access/policy.ts';
import { checkStreamForm, isChunked } from './chunked-sink.ts';
import { sendParts, type Download } from './download.ts';
import { EventStream, eventStreamType, type EventSource } from './event-stream.ts';
import type { RequestContext } from './request-context.ts';

/**
 * Starts an event stream. From now on the stream counts towards the limits, not the request.
 * `source` is always closed in the end, even if the client is gone already.
 */
export function sendStream(context: RequestContext, source: EventSource): void {
  const { pass, reply, request } = context;
  if (reply.isDone || request.socket.destroyed) {
    source.close();
    reply.hangUp();
    return;
  }
  reply.source = source;
  try {
    checkStreamForm(request);
    if (pass.load.becomeStream()) startStream(context, source);
    else context.awaitTurn(() => startStream(context, source));
  } catch (error) {
    context.fail(error);
  }
}

function startStream(context: RequestContext, source: EventSource): void {
  const { pass, reply, request, response } = context;
  const { streams } = context.server;
  const headers = ['Content-Type', eventStreamType(request), 'X-Accel-Buffering', 'no'];
  headers.push('X-Content-Type-Options', 'nosniff', 'Connection', 'close');
  if (request.method === 'HEAD') {
    reply.sendNothing(200, headers);
    return;
  }
  // Without chunks, a stream ends with its connection.
  if (!isChunked(request)) response.removeHeader('Transfer-Encoding');
  reply.writeHead(200, headers, null);
  reply.source = null;
  reply.record(200);
  const stream = new EventStream(streams, response, source, context);
  pass.connection.probe = () => stream.sendHeartbeat();
  streams.add(stream);
}

/**
 * Sends a file of unknown length, and closes it in the end. From now on the request does not
 * count towards the limits, because it may take long. The download breaks off if the caller loses
 * its token or the role.
 */
export function sendDownload(context: RequestContext, type: string, role: Role, download: Download): void {
  const { pass, reply, request, requestId, server } = context;
  const { file, revision } = download;
  const { limiter, logger, streams } = server;
  const refused = limiter.closing ? server.shed('closing') : null;
  const headers = ['Content-Type', type, 'X-Content-Type-Options', 'nosniff', 'Connection', 'close'];
  if (reply.isDone || request.socket.destroyed || refused !== null || request.method === 'HEAD') {
    download.close();
    if (refused === null) reply.sendNothing(200, headers, revision);
    else context.fail(refused);
    return;
  }
  reply.writeHead(200, headers, revision);
  reply.finish(200);
  // The connection ends with the file, and is not idle until then.
  pass.connection.calls++;
  sendParts(context.response, file, streams.limits.stallMs, () => checkLasting(context, role))
    .catch((error: unknown) => {
      if (KvorumError.is(error, 'ERR_UNAUTHENTICATED') || KvorumError.is(error, 'ERR_FORBIDDEN')) {
        logger?.warn({ requestId, reason: error.message }, 'download ended: the caller has lost its permission');
      } else {
        logger?.error({ err: error, requestId }, 'sending a file failed');
      }
    })
    .finally(() => download.close());
}

/** Throws if the node would refuse the request now. */
function checkLasting(context: RequestContext, role: Role): void {
  if (!context.isAdmitted()) {
    throw new KvorumError('ERR_UNAUTHENTICATED', 'the token of this download is not valid any more');
  }
  context.run(() => {
    // The policy counts each refusal of `checkRole`, also while it refuses nothing.
    if (context.server.access?.permits([{ role }]) === false) context.server.checkRole(role);
  });
}
