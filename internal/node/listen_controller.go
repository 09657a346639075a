package node

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/broker/api"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
	"ottla.dev/ottla/internal/metadata/image"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/operation"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/node/migrator"
	"ottla.dev/ottla/internal/node/mistakes"
	"ottla.dev/ottla/internal/node/selfreport"
)

// controllerHandler serves a controller listener. It handles Raft messages between voters as soon
// as the socket is listening, and Kafka requests once the quorum has started.
type controllerHandler struct {
	raft      *quorum.PeerHandler
	authority *api.Authorizer // nil without an authorizer
	api       atomic.Pointer[api.Server]
	strangers sync.Map // connections of clients whose latest request was ApiVersions
}

func (n *Node) newControllerHandler() *controllerHandler {
	g := &controllerHandler{raft: n.raftHandler}
	g.authority = n.newAuthority(func() *image.Image {
		if s := g.api.Load(); s != nil {
			return s.Image()
		}
		return image.Empty() // the log has not been read yet
	})
	return g
}

// Serve implements wire.Handler.
func (g *controllerHandler) Serve(r *wire.Request) {
	if !g.admit(r) {
		return
	}
	if r.Key == quorum.Key {
		if !g.authority.IsMember(r.Conn(), "Raft") {
			r.Close(mistakes.ErrNotMember)
			return
		}
		b, err := g.raft.Serve(r.Body, r.Buffer(64))
		if err != nil {
			r.Close(err)
			return
		}
		r.Reply(b)
		return
	}
	if s := g.api.Load(); s != nil {
		s.Serve(r)
		return
	}
	r.Close(errors.New("this controller is starting"))
}

// admit reports whether a request may be served by a controller listener. A client that wants a
// broker either sends Metadata, or disconnects after ApiVersions shows that it cannot.
func (g *controllerHandler) admit(r *wire.Request) bool {
	switch kmsg.Key(r.Key) {
	case kmsg.Metadata:
		r.Close(mistakes.ErrBrokerRequest)
		return false
	case kmsg.ApiVersions:
		// Nodes connect ahead of their requests. Kafka's use their node ID or raft-client-ID.
		id := r.ClientID
		if id == nil ||
			*id != "ottla-broker" && *id != "ottla-controller" &&
				strings.Trim(strings.TrimPrefix(*id, "raft-client-"), "0123456789") != "" {
			g.strangers.Store(r.Conn(), true)
		}
	default:
		g.strangers.Delete(r.Conn())
	}
	return true
}

// forgetStranger removes a closed connection from the strangers, and reports whether it was one.
func (g *controllerHandler) forgetStranger(c *wire.Conn) bool {
	_, was := g.strangers.LoadAndDelete(c)
	return was
}

// MaxRequest returns the maximum request size for an API key and version.
func (g *controllerHandler) MaxRequest(key, version int16) int64 {
	if key == quorum.Key {
		return quorum.MaxRequest
	}
	if s := g.api.Load(); s != nil {
		return s.MaxRequest(key, version)
	}
	return 64 << 10
}

// Drain implements handler.
func (g *controllerHandler) Drain() {
	if s := g.api.Load(); s != nil {
		s.Drain()
	}
}

// Close completes the requests that are waiting.
func (g *controllerHandler) Close() {
	if s := g.api.Load(); s != nil {
		s.Close()
	}
}

// serveControllers starts the controller listeners.
func (n *Node) serveControllers() error {
	if err := n.listen(true); err != nil {
		return err
	}
	for _, p := range n.ports {
		if p.controller && p.wire == nil {
			p.start(n, n.newControllerHandler())
		}
	}
	return nil
}

// controllerListener returns the API server of this node's controller listener.
func (n *Node) controllerListener() link.LocalListener {
	for _, p := range n.ports {
		if p.controller {
			return p.handler.(*controllerHandler).api.Load()
		}
	}
	panic("BUG: a controller without a listener")
}

// serveControllerAPI enables Kafka requests on the controller listeners. Other brokers and
// controllers need them before this node serves clients.
func (n *Node) serveControllerAPI() error {
	if err := n.serveControllers(); err != nil {
		return err
	}
	img := n.quorum.Metadata().Image
	for _, p := range n.ports {
		if p.controller {
			g := p.handler.(*controllerHandler)
			g.api.Store(n.server(api.Config{
				Authorizer:   g.authority,
				Quorum:       n.quorum,
				Controller:   localQuorum{n.quorum},
				Image:        img,
				OnController: true,
				Operations:   n.controllerOperations(),
				Current:      func() *config.Config { return n.dynamic.settings(n.cfg.Settings, img()) },
			}))
		}
	}
	return nil
}

// controllerOperations returns the operations of a controller listener.
func (n *Node) controllerOperations() *operation.Table {
	// A Node with a host is the controller of a running migration.
	if n.host != nil {
		return n.host.migration.Operations()
	}
	table := new(operation.Table)
	n.logins.Register(table, n.cfg.Settings.Controllers())
	settings := func() *config.Config { return n.dynamic.settings(n.cfg.Settings, n.knownImage()) }
	selfreport.Service{Settings: settings, Metrics: n.metrics, Events: n.events}.RegisterOnController(table)
	migrator.ServeStage(table, n.identity(), n.quorum, n.migrated)
	return table
}

// localQuorum passes requests from a controller listener to the local quorum. They come from other
// nodes, so no component of this node has to catch up with their result before the response is
// sent.
type localQuorum struct{ q *quorum.Quorum }

func (d localQuorum) Do(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return d.q.Do(ctx, req, controller.Requester{})
}

func (d localQuorum) Forward(ctx context.Context, req kmsg.Request, who controller.Requester) (kmsg.Response, error) {
	return d.q.Do(ctx, req, who)
}

func (d localQuorum) WaitCaughtUp(context.Context) error { return nil }
