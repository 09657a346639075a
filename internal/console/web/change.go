package web

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/sys/retry"
)

// Change is a change of the cluster in up to three steps: a form, a preview, and the change itself.
// The frame rejects it in read-only mode, and audits it.
//
// A user may confirm a reset to "10 minutes ago" a minute after its preview, click twice, or confirm after a colleague
// has changed the same object. The session therefore keeps the previewed plan, and a confirmation runs that plan, once.
// It first plans again, only to check that the basis is the same and that there is no further finding.
type Change struct {
	// Form, if not nil, returns the first step. The frame fills in the values that were submitted.
	Form func(*Request) (*ui.Form, error)
	// Plan reads the submitted values and changes nothing. It fails for what Action.Apply would reject. Its errors,
	// which may be FieldErrors, are shown in the form.
	Plan func(*Request) (*Plan, error)
}

// lacksSecrets is a field in the form that a preview carries. It marks a form without its Action.Secrets.
const lacksSecrets = "_secrets"

// propagationTime is the pause after a change. The broker that has responded knows the change, but the next page may read
// from another broker, which learns of it a few milliseconds later. That page would lack the change, and be cached.
const propagationTime = 50 * time.Millisecond

// The reasons why a confirmation has changed nothing.
var (
	errChanged   = errors.New("the cluster has changed since the preview; check it again")
	errWrongName = errors.New("the name that you typed does not match")
	errExpired   = errors.New("the preview has expired, as it does after an hour, a restart or a new login; " +
		"if you have confirmed it before, check whether the change was made")
	errSecretsLost = errors.New("the preview has expired, and its secrets were not kept; enter them again")
)

// Change registers a change at a path. A GET shows the form or, if there is none, the preview.
func (m *Mux) Change(path string, c Change) {
	m.server.pages = append(m.server.pages, "GET "+path)
	m.server.changes = append(m.server.changes, path)
	m.handle("GET "+path, requestTimeout, c.serve)
	m.handle("POST "+path, requestTimeout, c.serve)
}

// Changes returns the paths of all changes, so that a test can tell whether it has confirmed each.
func (s *Server) Changes() []string {
	s.once.Do(s.build)
	return slices.Clone(s.changes)
}

// serve handles all steps of a change. A preview's form has these fields:
//
// _step is "apply" or "edit", by the button that was pressed. _plan identifies the kept plan, and _name is what the
// user has typed to confirm it. _form holds the values of the first form, for the case that the plan is no longer kept.
func (c Change) serve(w http.ResponseWriter, r *Request) error {
	if r.ReadOnly {
		return Errorf(http.StatusForbidden, "%s, so it cannot make this change.", readOnlyMessage)
	}
	// Only a POST body, which has passed the CSRF check, can name a step. A link cannot apply a change.
	posted := r.http.PostForm
	r.Form.Del(ui.OnceField)
	switch {
	case posted.Get("_step") != "":
		defer r.outliveBrowser()()
		return c.continuePreview(w, r)
	case posted.Get(ui.OnceField) != "":
		defer r.outliveBrowser()()
		return c.submit(w, r)
	case c.Form != nil && r.http.Method != http.MethodPost:
		return c.showForm(w, r, nil)
	}
	return c.preview(w, r, nil)
}

// outliveBrowser makes the request continue after the browser has canceled it, as a browser does with the first request
// of a double click. The time limit and a logout still end the request.
func (r *Request) outliveBrowser() (cancel func()) {
	deadline, _ := r.Ctx.Deadline()
	ctx, end := context.WithDeadline(context.WithoutCancel(r.Ctx), deadline)
	stop := context.AfterFunc(r.session.ctx, end)
	r.Ctx = ctx
	return func() {
		stop()
		end()
	}
}

// previewKey binds the ID of a plan to its path, so that another change cannot confirm it.
func (r *Request) previewKey(id string) string { return r.URL.EscapedPath() + " " + id }

// plan calls Plan, and rejects a plan whose basis could not show a change.
func (c Change) plan(r *Request) (*Plan, error) {
	p, err := c.Plan(r)
	if err != nil {
		return nil, err
	}
	if err := p.review.Basis.Err(); err != nil {
		return nil, Errorf(http.StatusInternalServerError, "internal error: %w", err)
	}
	return p, nil
}

// preview plans the change, and responds with the preview. reason is why the user sees it again.
func (c Change) preview(w http.ResponseWriter, r *Request, reason error) error {
	p, err := c.plan(r)
	if err != nil {
		return c.showForm(w, r, err)
	}
	return c.showPreview(w, r, p, reason)
}

// submit handles the first form or a button. It looks for an earlier result before it plans, because after the first of
// two clicks on "Create user", planning would fail with "already exists".
func (c Change) submit(w http.ResponseWriter, r *Request) error {
	// The values are part of the key, because a user may go back, edit the form and send it again. The random field
	// salts the digest.
	digest := sha256.Sum256([]byte(r.URL.RequestURI() + " " + r.http.PostForm.Encode()))
	k := r.session.previews.add(&kept{key: string(digest[:])})
	release, err := k.take(r.Ctx)
	if err != nil {
		return err
	}
	defer release()
	if k.result == nil {
		p, err := c.plan(r)
		if err != nil {
			return c.showForm(w, r, err)
		}
		if !p.action.Immediate || p.action.Apply == nil {
			return c.showPreview(w, r, p, nil)
		}
		k.run(r, p.action)
	}
	return c.showResult(w, r, k.result)
}

// continuePreview handles the buttons of a preview.
func (c Change) continuePreview(w http.ResponseWriter, r *Request) (err error) {
	posted := r.http.PostForm
	if r.Form, err = url.ParseQuery(r.Form.Get(previewedForm)); err != nil {
		return Errorf(http.StatusBadRequest, "Invalid form: %w", err)
	}
	k := r.session.previews.find(r.previewKey(posted.Get("_plan")))
	if k != nil {
		release, err := k.take(r.Ctx)
		if err != nil {
			return err
		}
		defer release()
		if k.form != nil {
			r.Form = maps.Clone(k.form)
		}
	}
	switch {
	case posted.Get("_step") != "apply" && c.Form != nil:
		return c.showForm(w, r, nil)
	case posted.Get("_step") != "apply":
		return c.preview(w, r, nil)
	case k == nil && r.Form.Has(lacksSecrets):
		return c.showForm(w, r, errSecretsLost)
	case k == nil:
		return c.preview(w, r, errExpired)
	case k.result == nil:
		if reason := c.objection(r, k.plan, posted.Get("_name")); reason != nil {
			return c.preview(w, r, reason)
		}
		k.run(r, k.plan.action)
	}
	return c.showResult(w, r, k.result)
}

// objection returns why a previewed plan must not run now, or nil. typed is the name that the user has typed.
func (c Change) objection(r *Request, previewed *Plan, typed string) error {
	if strings.TrimSpace(typed) != strings.TrimSpace(previewed.action.Confirm) {
		return errWrongName
	}
	r.Forget() // a cached value may be the one that the preview has read
	r.fixed = previewed.action.Fixed
	now, err := c.plan(r)
	r.fixed = nil
	if err != nil {
		return err
	}
	if now.action.Apply == nil || !previewed.review.Covers(now.review) {
		return errChanged
	}
	return nil
}

// run applies an action, audits it, and stores its result. The caller has the entry's turn.
func (k *kept) run(r *Request, a Action) {
	err := recovered(func() error { return a.Apply(r) }) // after a panic, too, the plan must not run again
	_ = retry.Sleep(r.Ctx, propagationTime)              // the result stands, also if the request has ended
	r.Forget()                                           // also after an error, because a part may have been applied
	line := a.Title
	if a.Command != "" && !a.Private {
		line += ": " + a.Command
	}
	r.Audit(line, err)

	k.plan = nil
	k.result = &result{done: cmp.Or(r.reported, a.Done, "Done."), next: a.Next, err: err}
	if !ui.IsLocal(a.Next) {
		k.result.next = back(a.Crumbs)
	}
	if err == nil {
		k.form = nil
	}
}

// showResult responds to each request that has confirmed a plan. After a failure, the user gets a new plan to try again.
func (c Change) showResult(w http.ResponseWriter, r *Request, res *result) error {
	if res.err == nil {
		r.session.swapFlash(res.done)
		http.Redirect(w, r.http, res.next, http.StatusSeeOther)
		return nil
	}
	if p, err := c.plan(r); err == nil && !p.action.Immediate {
		return c.showPreview(w, r, p, res.err)
	}
	if c.showForm(w, r, res.err) != nil { // the form's own error would hide that of the change
		return res.err
	}
	return nil
}
