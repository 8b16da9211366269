/** Routes for cells: the place of this node, and the state of all cells of its set. */
import type { CellList } from '../../api/inspect.ts';
import { CELL_KEY, CELLS_FEATURE_LEVEL, parseCellRecord } from '../../client/cells/cell-record.ts';
import { KvorumError } from '../../errors.ts';
import type { RequestContext } from '../request/request-context.ts';
import { jsonAnswer, READS, type Route } from '../request/route.ts';
import type { ServerContext } from '../server-context.ts';
import { CellSurvey, type CellProbe } from './cell-survey.ts';

const surveys = new WeakMap<ServerContext, CellSurvey>();

/** Returns null if the cluster is no cell. Needs no quorum. */
async function probeOf({ node, failure, limiter }: ServerContext): Promise<CellProbe | null> {
  if ((node.cluster().featureLevel ?? 0) < CELLS_FEATURE_LEVEL) return null;
  const { entry } = await node.get(CELL_KEY, { consistency: 'stale' });
  if (entry === null) return null;
  const { set, index, count } = parseCellRecord(Buffer.from(entry.value).toString(), node.name);
  return { set, index, count, isReady: node.readiness().ready && failure === null && !limiter.closing };
}

function cellz(context: RequestContext): void {
  context.query({});
  context.settle(probeOf(context.server), (self, probe) => {
    if (probe === null) self.fail(new KvorumError('ERR_NOT_FOUND', 'the cluster of this node is no cell'));
    else self.reply.sendJson(200, JSON.stringify(probe));
  });
}

async function listOf(server: ServerContext): Promise<CellList> {
  const own = await probeOf(server);
  if (own === null) return { index: null, cells: [] };
  const survey = surveys.getOrInsertComputed(server, () => new CellSurvey(server.options.cells ?? []));
  return { index: own.index, cells: await survey.states(own) };
}

function listCells(context: RequestContext): void {
  context.query(READS.query);
  context.settle(listOf(context.server), (self, list) => self.reply.sendJson(200, JSON.stringify(list)));
}

export const CELL_ROUTES: readonly Route[] = [
  {
    ...READS,
    operationId: 'listCells',
    method: 'GET',
    path: '/v1/cells',
    tag: 'cluster',
    summary: 'State of all cells',
    description:
      'This node asks the addresses of its option `cells`, without a token. Works without a quorum. ' +
      'The list is empty if the cluster is no cell. ' +
      'The answers of the cells are kept for 2 s.',
    answers: { 200: jsonAnswer('CellList', 'The cells, by index') },
    handle: listCells,
  },
  {
    ...READS,
    operationId: 'cellz',
    method: 'GET',
    path: '/cellz',
    tag: 'operations',
    summary: 'Which cell does this node belong to?',
    description:
      'The nodes of other cells ask this for `GET /v1/cells`. Works without a quorum. ' +
      'Needs no token. 404 if the cluster is no cell.',
    query: {},
    answers: { 200: jsonAnswer('CellProbe', 'Place and readiness of this node') },
    errors: ['ERR_NOT_FOUND'],
    open: true,
    always: true,
    handle: cellz,
  },
];
