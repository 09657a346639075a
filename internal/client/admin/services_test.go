package admin

import "testing"

func TestClientURL(t *testing.T) {
	for _, c := range []struct{ listener, broker, want string }{
		{"https://0.0.0.0:8081", "n1", "https://n1:8081"},
		{"https://[::]:8081", "2001:db8::1", "https://[2001:db8::1]:8081"},
		{"https://schemas:8081", "n1", "https://schemas:8081"},
		{"https://127.0.0.1:8081", "localhost", "https://localhost:8081"},
		{"http://127.0.0.1:8081", "127.0.0.2", "http://127.0.0.1:8081"},
		{"http://127.0.0.1:8081", "n1", ""},
		{"", "n1", ""},
	} {
		if got := clientURL(c.listener, c.broker); got != c.want {
			t.Errorf("%q on %s: got %q, want %q", c.listener, c.broker, got, c.want)
		}
	}
}
