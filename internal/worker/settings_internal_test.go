package worker

import "testing"

func TestInterceptorsCauseAWarning(t *testing.T) {
	props := map[string]string{"interceptor.classes": "com.acme.Mask", "partitioner.ignore.keys": "true"}
	got := checkClient("producer", props)
	if len(got) != 1 || got[0].Property != "interceptor.classes" || !got[0].Warning {
		t.Errorf("got %+v", got)
	}
}
