package link

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/metadata/controller"
)

// supporting returns the ApiVersions response of a node with these versions.
func supporting(versions wire.Versions) kmsg.Response {
	resp := kmsg.NewPtrApiVersionsResponse()
	for key, r := range versions {
		resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{
			ApiKey:     key,
			MinVersion: r.Min,
			MaxVersion: r.Max,
		})
	}
	return resp
}

// respond writes the response to the request in frame.
func respond(conn net.Conn, frame []byte, resp kmsg.Response) {
	resp.SetVersion(int16(binary.BigEndian.Uint16(frame[2:])))
	out := append(make([]byte, 4), frame[4:8]...)
	if resp.IsFlexible() {
		out = append(out, 0)
	}
	out = resp.AppendTo(out)
	binary.BigEndian.PutUint32(out, uint32(len(out)-4))
	_, _ = conn.Write(out)
}

// controllerWith dials a controller that, like Apache Kafka, closes the connection on a version
// that it does not support.
func controllerWith(versions wire.Versions) Dial {
	return func(context.Context, string, string) (net.Conn, error) {
		here, there := net.Pipe()
		go func() {
			defer there.Close()
			for in := wire.NewFrameReader(there, 1<<20); ; {
				frame, err := in.Next()
				if err != nil {
					return
				}
				key := int16(binary.BigEndian.Uint16(frame))
				version := int16(binary.BigEndian.Uint16(frame[2:]))
				switch r, ok := versions[key]; {
				case key == int16(kmsg.ApiVersions):
					respond(there, frame, supporting(versions))
				case ok && version >= r.Min && version <= r.Max:
					respond(there, frame, kmsg.ResponseForKey(key))
				default:
					return
				}
			}
		}()
		return here, nil
	}
}

func heartbeatV2() *kmsg.BrokerHeartbeatRequest {
	req := kmsg.NewPtrBrokerHeartbeatRequest()
	req.SetVersion(2)
	return req
}

func TestRequestsUseTheNewestCommonVersion(t *testing.T) {
	for name, open := range clients {
		for peerMax, want := range map[int16]int16{1: 1, 2: 2, 9: 2} {
			synctest.Test(t, func(t *testing.T) {
				c := open(controllerWith(wire.Versions{int16(kmsg.BrokerHeartbeat): {Max: peerMax}}))
				defer c.Close()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				req := heartbeatV2()
				resp, err := c.Do(ctx, req)
				if err != nil || resp.GetVersion() != want || req.Version != 2 {
					t.Errorf("%s, controller up to version %d: response %+v, error %v, request left at version %d",
						name, peerMax, resp, err, req.Version)
				}
			})
		}
	}
}

func TestAVersionMismatchFailsAtOnce(t *testing.T) {
	peers := map[string]wire.Versions{
		"supports versions 0 to 0": {
			int16(kmsg.Envelope): {}, int16(kmsg.BrokerHeartbeat): {}, int16(kmsg.UpdateFeatures): {},
		},
		"supports versions 5 to 6": {
			int16(kmsg.Envelope):        {},
			int16(kmsg.BrokerHeartbeat): {Min: 5, Max: 6},
			int16(kmsg.UpdateFeatures):  {Min: 5, Max: 6},
		},
		"does not support it": {int16(kmsg.Envelope): {}},
	}
	for name, open := range clients {
		for want, versions := range peers {
			synctest.Test(t, func(t *testing.T) {
				c := open(controllerWith(versions))
				defer c.Close()
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				forwarded := kmsg.NewPtrUpdateFeaturesRequest()
				forwarded.SetVersion(2)
				_, own := c.Do(ctx, heartbeatV2())
				_, clients := c.Forward(ctx, forwarded, controller.Requester{})
				for api, err := range map[string]error{"BrokerHeartbeat": own, "UpdateFeatures": clients} {
					if !errors.Is(err, kerr.UnsupportedVersion) || !strings.Contains(err.Error(), api) ||
						!strings.Contains(err.Error(), want) {
						t.Errorf("%s: error %v, want one with %s and %q", name, err, api, want)
					}
				}
			})
		}
	}
}

func TestAVersionMismatchIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := NewRemote(RemoteConfig{
			Dial: controllerWith(wire.Versions{int16(kmsg.BrokerHeartbeat): {}}),
			Log:  slog.New(slog.NewTextHandler(&log, nil)),
		})
		defer r.Close()
		r.setLeader(leader{1, 1, "a:1"})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for range 3 {
			_, _ = r.Do(ctx, heartbeatV2())
		}
		if n := strings.Count(log.String(), "API version mismatch"); n != 1 {
			t.Errorf("logged %d times:\n%s", n, &log)
		}
	})
}
