package web

import "net/http"

// Login says how users log in.
type Login struct{}

func (s *Server) loginRoutes() {}

// authenticate returns the session of a request. If there is none, it responds and returns nil.
func (s *Server) authenticate(w http.ResponseWriter, _ *http.Request) *session {
	if s.cfg.Login != nil {
		http.Error(w, "login is not supported", http.StatusForbidden)
		return nil
	}
	return s.shared()
}
