// Draws one chart per metric for the last hour, with a line per node or group. Events are vertical lines in all charts.
'use strict'
const measures = [
  ['commands', 'Commands per second', 1], ['command-p99', 'Command latency p99, ms', 1000], ['command-p50', 'Command latency p50, ms', 1000],
  ['commits', 'Commits per second', 1], ['commit-p99', 'Commit latency p99, ms', 1000], ['sync-p99', 'fsync latency p99, ms', 1000],
  ['waiting', 'Blocked clients', 1], ['lock-wait-p99', 'Lock wait p99, ms', 1000], ['sessions', 'Sessions', 1], ['clients', 'Clients', 1], ['memory', 'Memory, MiB', 1 << 20],
]
const colours = ['#1f77b4', '#d95f02', '#2ca02c', '#9467bd', '#c2185b', '#8c564b', '#17889a', '#7f7f7f'], dashes = [[], [6, 3], [2, 2], [8, 3, 2, 3]]
const charts = new Map(), place = document.getElementById('charts')
let marks = []

const clock = (t, seconds) => new Date(t * 1000).toISOString().slice(11, seconds ? 19 : 16)

function marked(u) {
  u.ctx.save()
  u.ctx.strokeStyle = '#999'
  u.ctx.setLineDash([3, 3])
  for (const at of marks) {
    const x = Math.round(u.valToPos(at, 'x', true))
    if (x < u.bbox.left || x > u.bbox.left + u.bbox.width) continue
    u.ctx.beginPath()
    u.ctx.moveTo(x, u.bbox.top)
    u.ctx.lineTo(x, u.bbox.top + u.bbox.height)
    u.ctx.stroke()
  }
  u.ctx.restore()
}

// lines returns the timestamps and the series of one metric, per node or per replica.
function lines(nodes, what, unit) {
  const step = nodes[0].step, steps = t => Math.round(t / step), all = []
  let first = Infinity, last = 0
  for (const n of nodes) for (const s of n.series) {
    const begin = s.values.findIndex(v => v >= 0)
    if (s.what !== what || begin < 0) continue
    const from = steps(n.from) + begin, values = s.values.slice(begin)
    const same = what === 'sync-p99' && all.find(l => l.name === n.node) // a node has one disk for all groups
    if (same) values.forEach((v, i) => { const at = i + from - same.from; if (at >= 0) same.values[at] = Math.max(v, same.values[at] ?? -1) })
    else all.push({name: s.group && what !== 'sync-p99' ? s.group + ' on ' + n.node : n.node, node: n.node, from, values})
    first = Math.min(first, from)
    last = Math.max(last, from + values.length - 1)
  }
  const times = Array.from({length: Math.max(last - first + 1, 0)}, (_, i) => (first + i) * step)
  return [times, all.map(l => ({name: l.name, node: l.node, values: times.map((_, i) => { const v = l.values[i + first - l.from]; return v >= 0 ? v / unit : null })}))]
}

async function draw() {
  if (document.hidden) return
  const reply = await fetch('/hour.json', {signal: AbortSignal.timeout(12000)})
  if (!reply.ok) return
  const nodes = (await reply.json()).filter(n => !place.dataset.node || n.node === place.dataset.node)
  if (!nodes.length) return
  marks = nodes.flatMap(n => n.events.map(e => e.at / 1000))
  const order = nodes.map(n => n.node) // a node has the same colour in all charts
  const text = getComputedStyle(document.body).color, grid = {stroke: 'rgba(128,128,128,.25)', width: 1}
  for (const [what, title, unit] of measures) {
    const [times, all] = lines(nodes, what, unit), names = all.map(l => l.name).join()
    let chart = charts.get(what)
    if (chart && chart.names !== names) { chart.plot.destroy(); chart.box.remove(); charts.delete(what); chart = null }
    if (!all.length) continue
    const data = [times, ...all.map(l => l.values)]
    if (chart) { chart.plot.setData(data); continue }
    const box = place.appendChild(document.createElement('div'))
    box.className = 'chart'
    box.setAttribute('role', 'img')
    box.setAttribute('aria-label', title + '. The table below has the current and peak values.')
    const plot = new uPlot({
      title, width: box.clientWidth, height: 180, cursor: {sync: {key: 'hour'}}, hooks: {draw: [marked]},
      axes: [{stroke: text, grid, values: (_, times) => times.map(t => clock(t, times[1] - times[0] < 60))}, {stroke: text, grid, size: 60}], scales: {y: {range: (_, low, high) => [0, Math.max(high * 1.05, 1)]}},
      series: [{label: 'UTC', value: (_, t) => t == null ? '' : clock(t, true)}, ...all.map((l, i) => ({label: l.name, width: 1.5,
        stroke: colours[order.indexOf(l.node) % colours.length], dash: dashes[(order.indexOf(l.node) + all.slice(0, i).filter(o => o.node === l.node).length) % dashes.length],
        value: (_, v) => v == null ? '' : v.toFixed(v < 10 ? 1 : 0)}))],
    }, data, box)
    charts.set(what, {plot, box, names})
  }
}

addEventListener('resize', () => { for (const c of charts.values()) c.plot.setSize({width: c.box.clientWidth, height: 180}) })
draw().catch(() => {})
setInterval(() => draw().catch(() => {}), 10000)
