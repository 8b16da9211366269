/** Serves etcd's v3 API as a guest on the HTTP port: gRPC, and the JSON gateway. */
import type { ServerHttp2Stream } from 'node:http2';

import type { ApiGate, Guest } from '../api/api-gate.ts';
import { Gateway } from './gateway/gateway.ts';
import { GrpcConnection, grpcEndpoints } from './grpc/grpc-connection.ts';
import { repairOpening } from './grpc/opening.ts';
import { SERVICES } from './services.ts';
import { ServerState, type ServerOptions } from './serving/server-state.ts';

export function createEtcdServer(
  gate: ApiGate,
  options: Omit<ServerOptions, 'services'> & Partial<ServerOptions>,
): Guest {
  const server = new ServerState(gate, { services: SERVICES, ...options });
  const endpoints = grpcEndpoints(server);
  const gateway = new Gateway(server);
  const smallUnread = new Set<ServerHttp2Stream>();
  return {
    accept: (socket) =>
      repairOpening(socket, (bytes) =>
        server.supervise(new GrpcConnection(server, endpoints, socket, bytes, smallUnread)),
      ),
    answer: (request, response) => gateway.answer(request, response),
    stopAccepting: () => server.stopAccepting(),
  };
}
