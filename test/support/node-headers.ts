/** Headers by which a client recognises the answer of a node, for tests that fake one. */
export const NODE_HEADERS = { 'x-raft-term': '1' } as const;

/** Like `Response.json`, as an answer of a node. */
export function nodeJson(json: unknown, status = 200): Response {
  return Response.json(json, { status, headers: NODE_HEADERS });
}
