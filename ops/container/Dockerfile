# Image of a Kvorum node. In a checkout:
#
#   docker build --file ops/container/Dockerfile --tag kvorum .
#   docker run --volume kvorum:/data kvorum
#   docker run --rm --user "$(id -u)" --volume "$PWD:$PWD" --workdir "$PWD" kvorum init n1=10.0.0.1
#
# Options are environment variables, see docs/reference/configuration.md. The HTTP API listens on
# loopback of the container. To reach it from outside, set KVORUM_HTTP=0.0.0.0:7101 and
# KVORUM_HTTP_TOKEN_FILE. Without a token, the node refuses all callers there, and is not ready.

FROM node:26-slim AS build
WORKDIR /kvorum
COPY . .
RUN npm ci && npm run build && npm prune --omit=dev

FROM node:26-slim
COPY --from=build /kvorum/package.json /kvorum/LICENSE /opt/kvorum/
COPY --from=build /kvorum/dist /opt/kvorum/dist
COPY --from=build /kvorum/docs /opt/kvorum/docs
COPY --from=build /kvorum/ops /opt/kvorum/ops
COPY --from=build /kvorum/node_modules /opt/kvorum/node_modules
RUN ln -s /opt/kvorum/dist/cmd/kvorum.js /usr/local/bin/kvorum \
  && install --directory --owner=1000 --group=1000 --mode=700 /data
# Without MALLOC_ARENA_MAX, glibc keeps free memory for each thread.
ENV NODE_ENV=production KVORUM_DATA_DIR=/data MALLOC_ARENA_MAX=2
# If the container has a memory limit, the heap may use three quarters of it instead of half.
ENV KVORUM_GROW_HEAP=true
USER 1000:1000
VOLUME /data
EXPOSE 7101 7201
# The process gets SIGTERM itself, hands over leadership, and ends within `--drain-timeout`.
ENTRYPOINT ["kvorum"]
CMD ["start"]
