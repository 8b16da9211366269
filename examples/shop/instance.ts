/** Frame of a service's process: database, HTTP server, connection to the cluster, and shutdown. */
import type { IncomingHttpHeaders } from 'node:http';
import { flushCompileCache } from 'node:module';

import { fastify } from 'fastify';
import type { FastifyInstance } from 'fastify';
import { ZodError } from 'zod';

import { connect, connectCells, KvorumError } from '../../src/client/index.ts';
import type { Cells, Client } from '../../src/client/index.ts';
import type { Database, Service } from '../../src/kit/index.ts';
import { openDatabase } from './databases.ts';

/**
 * Callers use the service registry, which tells them within milliseconds that an instance closes. A
 * load balancer needs longer: the default.
 */
const CLOSE_DELAY = '200ms';

// Both read the endpoints and the secret from variables: KVORUM_CELLS or KVORUM_ENDPOINTS.
const cluster = process.env['KVORUM_CELLS'] ? await connectCells() : connect();

export interface ShopInstance {
  readonly app: FastifyInstance;
  readonly db: Database;
  readonly cluster: Client | Cells;
  /** Starts the service, and closes it when the process is asked to stop. */
  readonly run: (service: Service) => Promise<void>;
}

/** Returns the option `once` of `tx`, which refuses a key that comes with another request. */
export function onceOf(headers: IncomingHttpHeaders, request: unknown): { key: string; request: unknown } | undefined {
  const key = headers['idempotency-key'];
  return typeof key === 'string' ? { key, request } : undefined;
}

/** `tables`: statements that create the tables of the service, unless they exist. */
export function instance(tables: string): ShopInstance {
  const app = fastify();
  app.setErrorHandler((error, _request, reply) => {
    if (error instanceof ZodError) return reply.code(400).send({ message: error.message });
    // The key or id belongs to another request. After status 500, the caller would keep retrying.
    if (KvorumError.is(error, 'ERR_IDEMPOTENCY_MISMATCH')) return reply.code(422).send({ message: error.message });
    return reply.send(error);
  });
  const database = openDatabase(process.env['SHOP_DATABASE'] ?? 'shop.db');
  return {
    app,
    db: database.db,
    cluster,
    run: async (service) => {
      const stop = async (): Promise<void> => {
        await service.close({ server: app, delay: CLOSE_DELAY }); // answers all requests first
        process.exit();
      };
      process.once('SIGTERM', () => void stop());
      // For a move to other cells: the process does no more work, but still accepts orders.
      process.once('SIGUSR2', () => void service.close());
      process.once('disconnect', () => process.exit()); // the shop has ended
      await database.create(tables);
      const url = await app.listen({ host: '127.0.0.1', port: Number(process.env['SHOP_PORT'] ?? 0) });
      flushCompileCache(); // blocks for a while, so most of it is written before a lease runs
      await service.start({ address: new URL(url).host, healthPort: 0 });
      process.send?.(service.healthUrl);
      flushCompileCache(); // a killed process could not write it
    },
  };
}
