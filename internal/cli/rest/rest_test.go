package rest

import (
	"net/url"
	"strings"
	"testing"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/client/restclient"
	"ottla.dev/ottla/internal/test/resttest"
)

func TestRESTResponses(t *testing.T) {
	resttest.Run(t, func(address string, login *url.Userinfo) restclient.Call {
		address = strings.Replace(address, "://", "://"+login.String()+"@", 1)
		return WorkerPeer("--url").Client(command.Endpoint{URL: address}).Do
	})
}
