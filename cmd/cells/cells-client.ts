/** Connections of commands to the cells of a set. */
import os from 'node:os';

import { MAX_CELLS } from '../../src/client/cells/cell-list.ts';
import { openersOf } from '../../src/client/cells/cell-opener.ts';
import { probeOptionsOf, surveyCells, type CellSurvey } from '../../src/client/cells/cell-survey.ts';
import { connectCells, type Cells, type ConnectOptions } from '../../src/client/index.ts';
import { firstToken } from '../../src/base/user-input.ts';
import type { CellList } from './cells-option.ts';
import type { Connection } from '../requests/client.ts';
import type { ClientValues } from '../requests/cluster-client.ts';
import { credentialsOf, trustCertificates } from '../requests/connection.ts';

/** While tokens are being replaced, the file has two for each cell. */
const MAX_TOKENS = 2 * MAX_CELLS;

export type CellValues = Omit<ClientValues, 'endpoints'>;

export interface SurveyedCell extends CellSurvey {
  /** Connection to the cell, with the token that the cell has accepted. */
  readonly connection: Connection;
}

/** Returns the options of clients, with all tokens. Also applies `--ca-file`. */
export function cellOptionsOf(values: CellValues): ConnectOptions {
  if (values.caFile !== undefined) trustCertificates(values.caFile);
  const timeoutMs = values.timeout;
  return {
    timeout: timeoutMs,
    attemptTimeout: Math.ceil(timeoutMs / 2),
    closeTimeout: timeoutMs,
    owner: { host: os.hostname(), pid: process.pid },
    ...credentialsOf(values, MAX_TOKENS),
  };
}

/** Asks each endpoint once, and checks nothing. The result has the order of `cells`. */
export async function survey(cells: CellList, values: CellValues): Promise<SurveyedCell[]> {
  const options = cellOptionsOf(values);
  const openers = openersOf(cells, options);
  const surveys = await surveyCells(openers, probeOptionsOf({ ...options, attemptTimeout: values.timeout }));
  return surveys.map((each, at) => {
    const { token } = openers[at]!;
    const connection = {
      endpoints: each.endpoints.map((endpoint) => new URL(endpoint)),
      timeoutMs: values.timeout,
      token: token === undefined ? undefined : firstToken(token),
    };
    return { ...each, connection };
  });
}

/** Runs `use` with the verified cells, and closes them afterwards. */
export async function withCells<T>(list: CellList, values: CellValues, use: (cells: Cells) => Promise<T>): Promise<T> {
  await using cells = await connectCells(list, cellOptionsOf(values));
  return await use(cells);
}
