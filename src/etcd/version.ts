/** Version of etcd whose API is served. Clients choose their paths and calls by it. */

export const SERVER_VERSION = '3.5.30';
export const CLUSTER_VERSION = '3.5.0';
