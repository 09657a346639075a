package restclient

import (
	"errors"
	"testing"

	"ottla.dev/ottla/internal/text/errcode"
)

func TestOnlyAResponseWithoutACodeIsJudgedByItsMessage(t *testing.T) {
	for _, c := range []struct {
		status int
		code   errcode.Code
		body   string
		want   errcode.Code
	}{
		{409, "task_timeout", `{"message": "any words"}`, errcode.TaskTimeout},
		{409, "other", `{"message": "connector stale-rows is paused"}`, errcode.Other},
		{409, "", `{"message": "Cannot complete request because a rebalance is expected"}`, errcode.Rebalancing},
		{404, "", `{"message": "HTTP 404 Not Found"}`, errcode.UnknownRoute},
		{404, "", `{"code": 404, "message": "HTTP 404 Not Found"}`, errcode.UnknownRoute},
		{404, "", `<html>Not Found</html>`, errcode.UnknownRoute},
		{404, "", `{"message": "Connector c not found"}`, ""},
		{503, "service_paused", `{"message": "The service is paused: topic a is a mirror"}`, errcode.ServicePaused},
		{400, "not_captured", `{"message": "the connector captures no table \"class\""}`, errcode.NotCaptured},
	} {
		if err := read(c.status, c.code, []byte(c.body), nil); !errors.Is(err, c.want) {
			t.Errorf("%d %s does not have the code %q", c.status, c.body, c.want)
		}
	}
}
