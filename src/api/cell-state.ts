/** State of the cells of a set, as `GET /v1/cells` reports it. */
export interface CellList {
  /** Index of the responding node's cell. Null if its cluster is no cell. */
  readonly index: number | null;
  /** All cells of the set, by index. */
  readonly cells: readonly CellState[];
}

export interface CellState {
  readonly index: number;
  /**
   * `degraded`: some nodes are not ready. `down`: no node is ready. `unknown`: the responding node
   * has no address of the cell.
   */
  readonly state: 'healthy' | 'degraded' | 'down' | 'unknown';
  /** Number of configured addresses. Null if no node of the cell has answered. */
  readonly nodes: number | null;
  /** Number of nodes that are ready. */
  readonly ready: number;
  /** Address of a node that has answered; a ready node if there is one. */
  readonly url: string | null;
}
