package registry_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestRegisterReplacesByID(t *testing.T) {
	reg := registry.New()
	i := registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080}
	i.Metadata = map[string]string{"k": "v"}
	if index, err := reg.Register(i); err != nil || index != 1 {
		t.Fatalf("got %d, %v; want index 1", index, err)
	}
	if index, err := reg.Register(i); err != nil || index != 1 || reg.Index() != 1 {
		t.Errorf("the same again: got %d, %v; want index 1", index, err)
	}
	i.Metadata["k"] = "changed by the caller"
	if found, err := reg.Discover("payments"); err != nil || found[0].Metadata["k"] != "v" {
		t.Errorf("the registry shares a map with the caller: %v, %v", found, err)
	}
	i.Port = 9090
	if index, err := reg.Register(i); err != nil || index != 2 {
		t.Errorf("another port: got %d, %v; want index 2", index, err)
	}
	found, err := reg.Discover("payments")
	if err != nil || len(found) != 1 || found[0].Port != 9090 || found[0].Weight != 100 {
		t.Errorf("discovered %+v, %v; want one instance with port 9090 and weight 100", found, err)
	}
	found[0].Port = 1
	if again, _ := reg.Discover("payments"); again[0].Port != 9090 {
		t.Error("a change of a discovered instance changed the registry")
	}
}

func TestDiscoverReturnsHealthyInstances(t *testing.T) {
	reg := registry.New()
	for _, id := range []string{"p3", "p1", "p2", "p4"} {
		if _, err := reg.Register(sample.Named("payments", id)); err != nil {
			t.Fatal(err)
		}
	}
	reports := func(id string, status registry.Status) error {
		return reg.ReportHealth("payments", id, "", registry.Report{Status: status})
	}
	for _, step := range []struct {
		do   func() error
		want string
	}{
		{func() error { return nil }, "p1 p2 p3 p4"},
		{func() error { return reports("p1", registry.Unhealthy) }, "p2 p3 p4"},
		{func() error { return reports("p2", registry.Unknown) }, "p3 p4"},
		{func() error { return reg.SetMaintenance("payments", "p3", registry.Maintenance{Enabled: true}) }, "p4"},
		{func() error { return reports("p1", registry.Healthy) }, "p1 p4"},
		{func() error { return reg.SetMaintenance("payments", "p3", registry.Maintenance{}) }, "p1 p3 p4"},
		{func() error { return reg.Deregister("payments", "p4") }, "p1 p3"},
	} {
		if err := step.do(); err != nil {
			t.Fatal(err)
		}
		found, err := reg.Discover("payments")
		var got []string
		for _, i := range found {
			got = append(got, i.ID)
		}
		if err != nil || strings.Join(got, " ") != step.want {
			t.Errorf("got %q, %v, want %q", got, err, step.want)
		}
	}
}

func TestNoHealthyInstancesNamesReason(t *testing.T) {
	for want, i := range map[string]registry.Instance{
		`"p1": unknown`: {Status: registry.Unknown},
		`"p1": in maintenance: "new disk"`: {
			Status: registry.Healthy, Maintenance: registry.Maintenance{Enabled: true, Reason: "new disk"},
		},
		`"p1": lease expired`: {Status: registry.Unhealthy, Expired: true},
		`"p1": reported unhealthy: "no database"`: {Status: registry.Unhealthy,
			Reported: registry.Report{Status: registry.Unhealthy, Output: "no database"}},
		`"p1": check "http" is failing: "status 503"`: {Status: registry.Unhealthy, Checks: []registry.Check{
			{Name: "tcp", Status: registry.Healthy}, {Name: "http", Status: registry.Unhealthy, Output: "status 503"}}},
	} {
		i.ID = "p1"
		err := registry.NoHealthyInstances("payments", 3, &i)
		if !errors.Is(err, registry.ErrNoHealthyInstances) ||
			!strings.HasSuffix(err.Error(), "(3 registered); instance "+want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestErrorsNameTheirSubject(t *testing.T) {
	reg := registry.New()
	want := func(err, kind error, text string) {
		t.Helper()
		if !errors.Is(err, kind) || err.Error() != text {
			t.Errorf("got %v, want %s", err, text)
		}
	}
	_, err := reg.Discover("payments")
	want(err, registry.ErrServiceNotFound, `service not found: "payments"`)
	_, err = reg.Instance("payments", "p1")
	want(err, registry.ErrServiceNotFound, `service not found: "payments"`)
	want(reg.Deregister("payments", "p1"), registry.ErrInstanceNotFound,
		`instance not found: "p1" of service "payments"`)
	if _, err := reg.Register(sample.Checked()); err != nil {
		t.Fatal(err)
	}
	_, err = reg.Discover("payments")
	want(err, registry.ErrNoHealthyInstances,
		`no healthy instances: service "payments" (1 registered); instance "p1": unknown`)
	noP2, healthy := `instance not found: "p2" of service "payments"`, registry.Report{Status: registry.Healthy}
	want(reg.ReportHealth("payments", "p2", "", healthy), registry.ErrInstanceNotFound, noP2)
	want(reg.SetMaintenance("payments", "p2", registry.Maintenance{}), registry.ErrInstanceNotFound, noP2)
	_, err = reg.Instance("payments", "p2")
	want(err, registry.ErrInstanceNotFound, noP2)
	want(reg.ReportHealth("payments", "p1", "tcp", healthy), registry.ErrCheckNotFound,
		`check not found: "tcp" (instance "p1", service "payments")`)
	want(reg.ReportHealth("payments", "p1", "", registry.Report{Status: "up"}), registry.ErrInvalid,
		`status: must be one of ["healthy" "unhealthy" "unknown"], not "up"`)
	_, err = reg.Register(registry.Instance{Service: "payments", Address: "0.0.0.0", Port: 80})
	want(err, registry.ErrInvalid,
		`address: must be a unicast address that clients can reach, not 0.0.0.0`)
}

func TestLongOutputIsShortened(t *testing.T) {
	reg := registry.New()
	if _, err := reg.Register(sample.Instance()); err != nil {
		t.Fatal(err)
	}
	long := registry.Report{Status: registry.Unhealthy, Output: strings.Repeat("x", 5_000)}
	if err := reg.ReportHealth("payments", "p1", "", long); err != nil {
		t.Fatal(err)
	}
	i, err := reg.Instance("payments", "p1")
	if err != nil || i.Status != registry.Unhealthy || len(i.Reported.Output) != 4_096 {
		t.Errorf("got %s, %d bytes, %v; want unhealthy and 4096 bytes", i.Status, len(i.Reported.Output), err)
	}
}

// TestConcurrentWriters is mainly for the race detector.
func TestConcurrentWriters(t *testing.T) {
	const writers, each = 8, 50
	reg := registry.New()
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for n := range each {
				id := fmt.Sprintf("p%d-%d", w, n)
				_, err := reg.Register(sample.Named("payments", id))
				err = errors.Join(err,
					reg.ReportHealth("payments", id, "", registry.Report{Status: registry.Unhealthy}))
				if n%2 == 0 {
					err = errors.Join(err, reg.Deregister("payments", id))
				}
				if err != nil {
					t.Error(err)
				}
			}
		})
		wg.Go(func() {
			for range each {
				if found, err := reg.Discover("payments"); err == nil && len(found) == 0 {
					t.Error("got no instances and no error")
				}
			}
		})
	}
	wg.Wait()
	got := len(reg.Select("payments", registry.Query{Status: registry.StatusAny}))
	if want := writers * each / 2; got != want {
		t.Errorf("got %d instances, want %d", got, want)
	}
	if want := uint64(writers * (2*each + each/2)); reg.Index() != want {
		t.Errorf("got index %d, want %d, one for each change", reg.Index(), want)
	}
}

// stored returns an instance as a registry stores it at an index.
func stored(t testing.TB, index uint64, i registry.Instance) *registry.Instance {
	t.Helper()
	next, err := registry.Revision{Index: index}.Register(nil, i)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func TestServices(t *testing.T) {
	reg := registry.New()
	for _, i := range []registry.Instance{
		sample.Named("b", "1"), sample.Named("a", "1"), sample.Named("a", "2"), sample.Named("c", "1"),
	} {
		if _, err := reg.Register(i); err != nil {
			t.Fatal(err)
		}
	}
	if err := reg.Deregister("c", "1"); err != nil {
		t.Fatal(err)
	}
	if got, want := reg.Services(), []string{"a", "b"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSelectAllocatesOnlyForMatches(t *testing.T) {
	reg := registry.New()
	for n := range 100 {
		i := registered(n)
		i.Zone = strconv.Itoa(n)
		if _, err := reg.Register(i); err != nil {
			t.Fatal(err)
		}
	}
	if got := reg.Select("payments", registry.Query{Zone: "7"}); len(got) != 1 || cap(got) != 1 {
		t.Errorf("got %d instances with memory for %d, want 1 and 1", len(got), cap(got))
	}
}

func TestDefaultCheckDoesNotEndAManualReport(t *testing.T) {
	reg := registry.New()
	register := func(port int) error {
		_, err := reg.Register(registry.Instance{Service: "web", ID: "w1", Address: "10.0.0.7", Port: port})
		return err
	}
	manual := func(s registry.Status) error {
		return reg.ReportHealth("web", "w1", "", registry.Report{Status: s, Output: "manual"})
	}
	check := func(s registry.Status) error {
		return reg.ReportDefaultCheck("web", "w1", registry.Report{Status: s, Output: "check"})
	}
	expect := func(status registry.Status, output string, errs ...error) {
		t.Helper()
		i, err := reg.Instance("web", "w1")
		if err = errors.Join(append(errs, err)...); err != nil || i.Status != status || i.Reported.Output != output {
			t.Errorf("%s from %q, %v; want %s from %q", i.Status, i.Reported.Output, err, status, output)
		}
	}
	healthy, unhealthy, unknown := registry.Healthy, registry.Unhealthy, registry.Unknown
	expect(healthy, "check", register(80), check(unhealthy), check(healthy))
	expect(unhealthy, "manual", manual(unhealthy), check(healthy))
	expect(unhealthy, "manual", check(unhealthy), check(healthy), register(80), check(healthy))
	expect(unknown, "manual", manual(unknown), check(healthy))
	expect(healthy, "manual", manual(healthy), check(healthy))
	expect(unhealthy, "check", check(unhealthy))
	expect(healthy, "check", check(healthy))
	expect(healthy, "check", manual(unhealthy), register(81), check(unhealthy), check(healthy))
	expect(healthy, "check", manual(unhealthy), reg.Deregister("web", "w1"), register(81), check(healthy))
}

func TestOwnCheckEndsTheResultOfTheDefaultCheck(t *testing.T) {
	reg, i := registry.New(), registry.Instance{Service: "payments", ID: "p1", Address: "127.0.0.1", Port: 80}
	_, _ = reg.Register(i)
	_ = reg.ReportDefaultCheck("payments", "p1", registry.Report{Status: registry.Unhealthy})
	i.Checks = []registry.Check{{Type: registry.CheckTCP}}
	if _, err := reg.Register(i); err != nil {
		t.Fatal(err)
	}
	if got, _ := reg.Instance("payments", "p1"); got.Reported.Status != registry.Healthy {
		t.Errorf("the report is %+v, want healthy", got.Reported)
	}
}
