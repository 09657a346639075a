package flow

import (
	"fmt"
	"net/url"

	"ottla.dev/ottla/internal/console/ui"
)

// The geometry of a diagram, in pixels.
const (
	boxWidth   = 228
	boxHeight  = 52
	columnGap  = 56
	rowGap     = 14
	margin     = 20
	nameLength = 23 // characters
)

// maxFittedColumns is the longest chain that shrinks to the window. A longer one would be illegible, so it scrolls.
const maxFittedColumns = 7

func focusPath(n *node) string { return "/flow?focus=" + url.QueryEscape(n.id()) }

func (b *box) x() int { return margin + b.column*(boxWidth+columnGap) }
func (b *box) y() int { return margin + int(b.row*(boxHeight+rowGap)) }

func draw(s *selection, focus string) ui.Node {
	all := s.boxes()
	columns, rows := arrange(all)
	width := 2*margin + columns*(boxWidth+columnGap) - columnGap
	height := 2*margin + int(rows*(boxHeight+rowGap)) - rowGap
	var links, boxes []ui.Node
	for _, b := range all {
		links = append(links, ui.Map(b.in, (*link).draw))
		boxes = append(boxes, b.draw(focus))
	}
	return []ui.Node{
		ui.E(".diagram.wide",
			ui.A("tabindex", 0),
			ui.A("role", "group"),
			ui.A("aria-label", "Data flow from left to right"),
			ui.E("svg",
				ui.A("width", width),
				ui.A("height", height),
				ui.A("viewBox", fmt.Sprintf("0 0 %d %d", width, height)), // lets the style shrink it to the window
				ui.If(columns > maxFittedColumns, ui.A("class", "long")),
				ui.E("g", links),
				ui.E("g", boxes),
			),
		),
		outline(all),
	}
}

// outline is the diagram for a phone: each topic between its inputs and its outputs, from top to bottom.
func outline(all []*box) ui.Node {
	line := func(b *box) ui.Node {
		if b.kind == more {
			return ui.Link(b.href, ui.A("class", "muted"), b.name)
		}
		return ui.Link(
			b.href,
			ui.A("class", "is-"+string(b.kind)),
			ui.Icon(b.icon()),
			ui.E("span", ui.E("strong", b.name), ui.E("small", b.figures("span"))),
		)
	}
	return ui.E(".outline", ui.Map(all, func(b *box) ui.Node {
		if b.kind != topic && len(b.in)+len(b.out) > 0 {
			return nil
		}
		return ui.E(".card",
			ui.Map(b.in, func(l *link) ui.Node { return line(l.from) }),
			line(b),
			ui.E(".outputs", ui.Map(b.out, func(l *link) ui.Node { return line(l.to) })),
		)
	}))
}

func (n *node) label() string {
	return map[kind]string{source: "Source", topic: "Topic", view: "Query", sink: "Sink", group: "Group"}[n.kind]
}

func (n *node) icon() string {
	return map[kind]string{
		source: "connectors",
		topic:  "topics",
		view:   "sql",
		sink:   "connectors",
		group:  "groups",
	}[n.kind]
}

// figures returns the line below a node's name. span is the tag for its emphasized parts.
func (n *node) figures(span string) ui.Node {
	parts := []ui.Node{n.label()}
	if n.state != "" {
		parts = append(parts, ui.E(span, ui.A("class", string(n.tone)), n.state))
	} else if n.rate >= 0 {
		parts = append(parts, ui.Rate(n.rate))
	}
	if n.lag >= 0 {
		parts = append(parts, ui.E(span, ui.If(n.lag > 0, ui.A("class", "lag")), "lag ", ui.Short(float64(n.lag))))
	}
	return ui.Join(parts, " · ")
}

func (l *link) draw() ui.Node {
	x1 := l.from.x() + boxWidth
	y1 := l.from.y() + boxHeight/2

	// The curve stops short of the box, to leave room for the arrowhead.
	x2 := l.to.x() - 6
	y2 := l.to.y() + boxHeight/2
	// A persistent query has no rate of its own, so its output topic stands for it.
	active := l.from.rate > 0 || l.from.kind == view && l.to.rate > 0
	flowing := active && l.to.state == "" && l.to.kind != more
	// A Bézier curve that leaves and arrives horizontally.
	curve := fmt.Sprintf("M%d %dC%d %d %d %d %d %d", x1, y1, x1+columnGap/2, y1, x2-columnGap/2, y2, x2, y2)
	lag := ui.E("text", ui.A("x", (x1+x2)/2), ui.A("y", (y1+y2)/2+4), "lag ", ui.Short(float64(l.lag)))
	return ui.E("g.link", ui.If(flowing, ui.A("class", "flowing")),
		ui.E("path", ui.A("d", curve)),
		ui.E("path.tip", ui.A("d", fmt.Sprintf("M%d %dl6 4l-6 4z", x2-1, y2-4))),
		ui.If(l.lag > 0 && len(l.to.in) > 1, lag), // with one input, the reader's box shows the lag
	)
}

// shorten leaves out the middle of a long name, because names often differ only at one end.
func shorten(name string) string {
	letters := []rune(name)
	if len(letters) <= nameLength {
		return name
	}
	return string(letters[:nameLength/2]) + "…" + string(letters[len(letters)-nameLength/2:])
}

func (b *box) draw(focus string) ui.Node {
	at := func(x, y int) ui.Node { return []ui.Node{ui.A("x", x), ui.A("y", y)} }
	icon := func(name string, x, y int) ui.Node {
		return ui.Icon(name).(*ui.Element).Add(at(x, y), ui.A("width", 16), ui.A("height", 16))
	}
	frame := ui.E("rect.frame", ui.A("width", boxWidth), ui.A("height", boxHeight), ui.A("rx", 9))
	g := ui.E("g.box",
		ui.A("class", "is-"+string(b.kind)),
		ui.A("transform", fmt.Sprintf("translate(%d %d)", b.x(), b.y())),
		ui.If(b.tone == ui.Bad, ui.A("class", "failed")),
		ui.If(b.id() == focus, ui.A("class", "focus")),
	)
	if b.kind == more {
		return g.Add(ui.Link(b.href, frame, ui.E("text.note", at(boxWidth/2, boxHeight/2+4), b.name)))
	}
	return g.Add(
		ui.Link(
			b.href,
			ui.E("title", b.label(), " ", b.name),
			frame,
			ui.E("rect.tile", at(10, 12), ui.A("width", 28), ui.A("height", 28), ui.A("rx", 7)),
			icon(b.icon(), 16, 18),
			ui.E("text.name", at(47, 22), shorten(b.name)),
			ui.E("text.note", at(47, 39), b.figures("tspan")),
		),
		ui.If(
			b.id() != focus,
			ui.Link(focusPath(b.node), ui.A("class", "zoom"), ui.E("title", "Show only the flow through ", b.name),
				ui.E("circle", ui.A("cx", boxWidth-4), ui.A("cy", 4), ui.A("r", 12)), icon("filter", boxWidth-12, -4)),
		))
}
