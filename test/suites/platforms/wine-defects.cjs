/** Hides two defects of Wine 8 that Windows does not have. Every process under Wine loads it. */
const { promises } = require('node:fs');
const { syncBuiltinESMExports } = require('node:module');
const { Socket } = require('node:net');

// Tests read this variable to skip what only real Windows can do.
process.env.IS_WINE = '1';

// Switching TCP keep-alive on fails the connection.
Socket.prototype.setKeepAlive = function () {
  return this;
};

// An open file loses its device number when it is renamed, so it looks like another file.
const { open } = promises;
promises.open = async (...args) => {
  const handle = await open(...args);
  const stat = handle.stat.bind(handle);
  const { dev } = await stat({ bigint: true });
  handle.stat = async (options) => Object.assign(await stat(options), { dev: options?.bigint ? dev : Number(dev) });
  return handle;
};
syncBuiltinESMExports();
