// Places the nodes of a formation: each group of nodes that can reach each other becomes an island.

/** Larger pictures are denser. */
const SPARSE_COUNT_MAX = 24;
/** Larger groups have several rings around one node. In smaller ones, no connection passes behind a node. */
const ONE_RING_COUNT_MAX = 12;

/** Returns the groups of nodes with a chain of links between them. The group of this node is first, and stopped nodes are the last. */
function groups(nodes) {
  const root = new Map(nodes.map(node => [node.node_id, node.node_id]));
  const find = name => {
    while (root.get(name) !== name) name = root.get(name);
    return name;
  };
  for (const node of nodes) {
    if (node.state === "left") continue;
    for (const link of node.links) {
      if (link.state === "up" && root.has(link.peer)) root.set(find(node.node_id), find(link.peer));
    }
  }
  const found = new Map();
  for (const node of nodes) {
    const key = node.state === "left" ? "left" : find(node.node_id);
    if (!found.has(key)) found.set(key, []);
    found.get(key).push(node);
  }
  const rank = group => group.some(node => node.is_self) ? 0 : group[0].state === "left" ? 2 : 1;
  return [...found.values()].sort((a, b) => rank(a) - rank(b) || b.length - a.length);
}

const byName = (a, b) => a.node_id.localeCompare(b.node_id, "en", { numeric: true });

/** Places a small group on a circle, this node first. */
function circle(group, space) {
  const radius = group.length === 1 ? 0 : Math.max(space * 0.95, (group.length * space * 1.1) / (2 * Math.PI));
  const places = [...group].sort((a, b) => b.is_self - a.is_self || byName(a, b)).map((node, index) => {
    // Two nodes are side by side.
    const angle = (2 * Math.PI * index) / group.length - (group.length === 2 ? Math.PI : Math.PI / 2);
    // Wider than high, like the space for it.
    return { node, x: 1.4 * radius * Math.cos(angle), y: radius * Math.sin(angle) };
  });
  return { places, width: 1.4 * radius + space * 0.75, height: radius + space * 0.55 };
}

/** Places a group on rings around one node: this one, or the one with the most links. */
function rings(group, ring, space) {
  const [center, ...others] = [...group].sort((a, b) =>
    b.is_self - a.is_self || b.links.length - a.links.length || byName(a, b));
  others.sort(byName);
  const places = [{ node: center, x: 0, y: 0 }];
  let radius = 0;
  while (others.length) {
    radius += ring;
    const here = others.splice(0, Math.floor((2 * Math.PI * radius) / space));
    here.forEach((node, index) => {
      const angle = (2 * Math.PI * index) / here.length - Math.PI / 2 + (radius / ring) * 0.35;
      places.push({ node, x: radius * Math.cos(angle), y: radius * Math.sin(angle) });
    });
  }
  return { places, width: radius + space * 0.7, height: radius + space * 0.7 };
}

/** Returns the islands with the places of their nodes, and the size of the whole picture. */
export function layout(nodes) {
  const isDense = nodes.length > SPARSE_COUNT_MAX;
  const [ring, space] = isDense ? [58, 78] : [130, 150];
  const islands = [];
  const limit = isDense ? 1500 : 1100;
  let [x, y, width, rowHeight] = [0, 0, 0, 0];
  for (const group of groups(nodes)) {
    const island = group.length > ONE_RING_COUNT_MAX ? rings(group, ring, space) : circle(group, space);
    if (x > 0 && x + 2 * island.width > limit) [x, y, rowHeight] = [0, y + rowHeight + 30, 0];
    const [left, top] = [x + island.width, y + island.height];
    island.places.forEach(place => { place.x += left; place.y += top; });
    islands.push({ ...island, x: left, y: top });
    x += 2 * island.width + 60;
    rowHeight = Math.max(rowHeight, 2 * island.height);
    width = Math.max(width, x - 60);
  }
  return { islands, width, height: y + rowHeight, isDense };
}
