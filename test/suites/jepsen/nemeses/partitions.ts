/** Partitions of every shape. */
import type { Nemesis } from '../../../../src/lab/types.ts';
import { between, cut, names, others, type Link } from '../../../../src/lab/faults/cut.ts';
import { leaderOrAny, shuffled } from '../choices.ts';

const probe = async (): Promise<null> => await Promise.resolve(null);

export const halves: Nemesis = {
  name: 'halves',
  about: 'two groups that cannot reach each other, a majority and the rest',
  probe,
  inject: async (lab) => {
    const nodes = shuffled(lab.chance, lab.nodes);
    const size = Math.floor(nodes.length / 2);
    const [minority, majority] = [nodes.slice(0, size), nodes.slice(size)];
    return await cut(lab, between(minority, majority), `${names(minority)} | ${names(majority)}`, minority);
  },
};

export const ring: Nemesis = {
  name: 'ring',
  about: 'every node reaches a majority, and no two nodes the same one',
  probe,
  inject: async (lab) => {
    const nodes = shuffled(lab.chance, lab.nodes);
    const count = nodes.length;
    const reach = Math.ceil(Math.floor(count / 2) / 2);
    const links: Link[] = [];
    for (const [i, a] of nodes.entries()) {
      for (const [j, b] of nodes.entries()) {
        const distance = Math.min(Math.abs(i - j), count - Math.abs(i - j));
        // Three nodes are all neighbours of each other: there one link is cut.
        const apart = count === 3 ? Math.abs(i - j) === 2 : distance > reach;
        if (apart) links.push([a, b]);
      }
    }
    return await cut(lab, links, nodes.map(({ name }) => name).join('–'));
  },
};

export const bridge: Nemesis = {
  name: 'bridge',
  about: 'two groups that cannot reach each other, and one node that reaches both',
  probe,
  inject: async (lab) => {
    const [middle, ...rest] = shuffled(lab.chance, lab.nodes);
    if (middle === undefined || rest.length < 2) return null;
    const size = Math.floor(rest.length / 2);
    const [left, right] = [rest.slice(0, size), rest.slice(size)];
    return await cut(lab, between(left, right), `${names(left)} – ${middle.name} – ${names(right)}`);
  },
};

export const isolatedLeader: Nemesis = {
  name: 'isolated-leader',
  about: 'the leader is cut off in both directions',
  probe,
  inject: async (lab) => {
    const leader = await leaderOrAny(lab);
    return await cut(lab, between([leader], others(lab, leader)), `${leader.name} (leader) | the others`, [leader]);
  },
};

export const isolatedRandom: Nemesis = {
  name: 'isolated-random',
  about: 'any node is cut off in both directions',
  probe,
  inject: async (lab) => {
    const node = lab.chance.pick(lab.nodes);
    return await cut(lab, between([node], others(lab, node)), `${node.name} | the others`, [node]);
  },
};

export const deafLeader: Nemesis = {
  name: 'deaf-leader',
  about: 'one way: the leader can send, but receives nothing',
  probe,
  inject: async (lab) => {
    const leader = await leaderOrAny(lab);
    const links = others(lab, leader).map((node): Link => [node, leader]);
    return await cut(lab, links, `${leader.name} (leader) is deaf`, [leader]);
  },
};

export const muteLeader: Nemesis = {
  name: 'mute-leader',
  about: 'one way: the leader can receive, but its messages are lost',
  probe,
  inject: async (lab) => {
    const leader = await leaderOrAny(lab);
    const links = others(lab, leader).map((node): Link => [leader, node]);
    return await cut(lab, links, `${leader.name} (leader) is mute`, [leader]);
  },
};

export const oneWay: Nemesis = {
  name: 'one-way',
  about: 'some random links work in one direction only',
  probe,
  inject: async (lab) => {
    const links: Link[] = [];
    for (const from of lab.nodes) {
      for (const to of lab.nodes) if (from !== to && lab.chance.chance(0.3)) links.push([from, to]);
    }
    if (links.length === 0) return null;
    return await cut(lab, links, links.map(([from, to]) => `${from.name}↛${to.name}`).join(' '));
  },
};
