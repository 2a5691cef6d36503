// Draws the charts of /charts.json. They follow the page's refreshes, so they pause when it does.
'use strict'
{
  const height = 150, sampleInterval = 9000
  const dashes = [[], [6, 3], [2, 2]], borders = ['solid', 'dashed', 'dotted']
  const token = name => getComputedStyle(document.body).getPropertyValue(name).trim()
  const clock = (t, seconds) => new Date(t * 1000).toISOString().slice(11, seconds ? 19 : 16)
  const digits = n => n.toLocaleString('en', {maximumSignificantDigits: 3})
  const formats = {
    '': n => n < 1e4 ? n.toLocaleString('en') : n < 1e6 ? digits(n / 1e3) + 'k' : digits(n / 1e6) + 'M',
    '%': n => digits(n / 100) + ' %',
    us: n => n < 1e6 ? digits(n / 1e3) + ' ms' : digits(n / 1e6) + ' s',
    bytes: n => n < 2 ** 30 ? digits(n / 2 ** 20) + ' MiB' : digits(n / 2 ** 30) + ' GiB',
  }
  const steps = (base, factors) => Array.from({length: 13}, (_, i) => factors.map(f => f * base ** i)).flat()
  const increments = {'': steps(10, [1, 2, 5]), bytes: steps(2, [2 ** 20]).concat(steps(2, [2 ** 33]))}
  let plots = [], layout = '', events = [], notes = [], drawnAt = 0

  const add = (parent, tag, className = '', text = '') =>
    parent.appendChild(Object.assign(document.createElement(tag), {className, textContent: text}))

  // markEvents draws events as small triangles on the time axis, so that even a burst of them hides no line.
  const markEvents = ({ctx, bbox, valToPos}) => {
    const size = 4 * devicePixelRatio, y = bbox.top + bbox.height + 1, marks = new Path2D()
    for (const x of events.map(at => Math.round(valToPos(at, 'x', true))).filter(x => x >= bbox.left && x <= bbox.left + bbox.width)) {
      marks.addPath(new Path2D(`M${x} ${y}l${size} ${1.5 * size}h${-2 * size}z`))
    }
    ctx.save()
    ctx.fillStyle = token('--warn')
    ctx.fill(marks)
    ctx.restore()
  }

  // describeEvents makes the events near the pointer the chart's tooltip.
  const describeEvents = u => u.root.addEventListener('mousemove', ({clientX}) => {
    const near = at => Math.abs(u.over.getBoundingClientRect().left + u.valToPos(at, 'x') - clientX) <= 6
    u.root.title = events.flatMap((at, i) => near(at) ? `${clock(at, true)} ${notes[i]}` : []).slice(0, 12).join('\n')
  })

  // create adds a chart, after a heading if it is the first of its section.
  // Its legend shows the values under the cursor, or else the latest.
  const create = (place, chart, data, first) => {
    const colours = token('--series').split(/\s+/), format = formats[chart.unit]
    const colour = line => colours[line.style % colours.length], pattern = line => Math.floor(line.style / colours.length) % dashes.length
    if (first && !place.dataset.section) add(place, 'h2', '', chart.section)
    const card = add(place, 'section', 'card chart'), header = add(card, 'header'), box = add(card, 'div'), legend = add(card, 'ul', 'legend')
    add(header, 'h3', '', chart.title)
    const when = add(header, 'p')
    const values = chart.lines.map(line => {
      const item = add(legend, 'li')
      Object.assign(add(item, 'i').style, {color: colour(line), borderTopStyle: borders[pattern(line)]})
      add(item, 'span', '', line.name)
      return add(item, 'b')
    })
    if (chart.missing) add(legend, 'li', '', `Not reported by ${chart.missing.join(', ')}`)
    const showValues = u => {
      const at = u.cursor.idx ?? u.data[0].length - 1
      when.textContent = u.cursor.idx == null ? `by ${chart.by}` : `at ${clock(u.data[0][at], true)}`
      values.forEach((value, i) => { value.textContent = u.data[i + 1][at] == null ? '–' : format(u.data[i + 1][at]) })
    }
    const axis = {stroke: token('--muted'), font: `11px ${getComputedStyle(document.body).fontFamily}`, ticks: {show: false}}
    return new uPlot({
      width: box.clientWidth, height, padding: [12, 24, 0, 4], legend: {show: false},
      cursor: {y: false, sync: {key: 'hour'}, drag: {x: false}},
      hooks: {init: [describeEvents], draw: [markEvents], setCursor: [showValues], setData: [showValues]},
      scales: {
        x: {range: ({data: [times]}) => [Math.min(times[0], times.at(-1) - 120), times.at(-1)]},
        y: {range: (_, low, high) => [0, Math.max(high * 1.1, chart.unit === 'us' ? 1000 : 1)]},
      },
      axes: [
        {...axis, size: 30, gap: 10, space: 52, grid: {show: false}, values: (_, times) => times.map(t => clock(t, times[1] - times[0] < 60))},
        {...axis, size: 58, space: 28, incrs: increments[chart.unit] ?? increments[''], grid: {stroke: token('--line'), width: 1}, values: (_, ticks) => ticks.map(format)},
      ],
      series: [{}, ...chart.lines.map(line => ({width: 1.5, stroke: colour(line), dash: dashes[pattern(line)], points: {size: 3, fill: colour(line), show: data[0].length < 3}}))],
    }, data, box)
  }

  const clear = place => {
    plots.forEach(p => p.destroy())
    plots = []
    layout = ''
    place.replaceChildren()
  }

  const draw = async () => {
    const place = document.getElementById('charts')
    if (!place) return
    drawnAt = Date.now()
    try {
      const reply = await fetch('/charts.json?' + new URLSearchParams({...place.dataset}), {signal: AbortSignal.timeout(12000)})
      if (!reply.ok) throw new Error(await reply.text())
      const all = await reply.json()
      const dataOf = chart => [chart.lines[0].values.map((_, i) => all.from + i * all.step), ...chart.lines.map(l => l.values.map(v => v < 0 ? null : v))]
      const next = JSON.stringify([place.clientWidth, token('--series'), all.charts.map(c => [c.title, c.lines[0].values.length < 3, c.missing, c.lines.map(l => l.name)])])
      events = all.events
      notes = all.notes
      if (next === layout && place.querySelector('.chart')) {
        all.charts.forEach((chart, i) => plots[i].setData(dataOf(chart)))
        return
      }
      clear(place)
      layout = next
      plots = all.charts.map((chart, i) => create(place, chart, dataOf(chart), chart.section !== all.charts[i - 1]?.section))
      if (!plots.length) add(add(place, 'p', 'alert info'), 'span', '', 'There are no samples yet. Nodes take one every ten seconds.')
    } catch (e) {
      clear(place)
      add(add(place, 'p', 'alert warn'), 'span', '', `The charts could not be loaded: ${e.message}`)
    }
  }

  addEventListener('refreshed', () => { if (Date.now() - drawnAt >= sampleInterval || !document.querySelector('.chart')) draw() })
  addEventListener('resize', () => plots.forEach(p => p.setSize({width: p.root.parentNode.clientWidth, height})))
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', draw)
  draw()
}
