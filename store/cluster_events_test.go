package store

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/codec"
)

func TestClusterEventsKeepRareEvents(t *testing.T) {
	events := ClusterEvents{}.Add(
		ClusterEvent{Type: LeaderElected, RaftID: "r1", Term: 2},
		ClusterEvent{Type: NodeStarted, RaftID: "r2", Version: "v1"},
	)
	before := events
	for n := range 3 * MaxClusterEvents {
		events = events.Add(ClusterEvent{Type: NodeStarted, RaftID: "r3", Version: fmt.Sprint(n)})
	}
	if n := len(events.All()); n != MaxClusterEvents || events.Recorded() != 3*MaxClusterEvents+2 || events.Elections() != 1 {
		t.Errorf("%d events are kept, %d were recorded, %d elections; want 500, 1502 and 1", n, events.Recorded(), events.Elections())
	}
	for _, want := range []ClusterEvent{
		{Type: LeaderElected, RaftID: "r1", Term: 2},
		{Type: NodeStarted, RaftID: "r2", Version: "v1"},
		{Type: NodeStarted, RaftID: "r3", Version: fmt.Sprint(3*MaxClusterEvents - 1)},
	} {
		if got, _ := events.Latest(want.RaftID, want.Type); got != want {
			t.Errorf("the latest %s of %s is %+v", want.Type, want.RaftID, got)
		}
	}
	if len(before.All()) != 2 {
		t.Error("a value has changed")
	}
}

func TestClusterEventsRoundTrip(t *testing.T) {
	if (ClusterEvents{}).Hash() != (codec.Hash{}) {
		t.Error("without events, the hash is not zero")
	}
	zone := time.FixedZone("somewhere", 3600)
	want := ClusterEvents{}.Add(
		ClusterEvent{Type: NodeStarted, Time: time.Unix(1, 5).UTC(), StartedAt: time.Unix(7, 1).In(zone), Node: "n1"},
		ClusterEvent{Type: LeaderElected, Reason: "\x00\u2028 <&>"},
	)
	got, err := ClusterEvents{}.Load([]byte(clusterEventsKey), want.encode())
	if err != nil {
		t.Fatal(err)
	}
	if got.Hash() != want.Hash() || got.Recorded() != 2 || got.Elections() != 1 || !slices.Equal(got.encode(), want.encode()) {
		t.Errorf("got %s, want %s", got.encode(), want.encode())
	}
	if got.Add(ClusterEvent{Type: NodeStopped}).Hash() != want.Add(ClusterEvent{Type: NodeStopped}).Hash() {
		t.Error("after another event, the hashes differ")
	}
}

func TestHashCoversAllFieldsOfAClusterEvent(t *testing.T) {
	event := reflect.TypeFor[ClusterEvent]()
	seen := map[codec.Hash]string{ClusterEvents{}.Add(ClusterEvent{}).Hash(): "no field"}
	for i := range event.NumField() {
		var e ClusterEvent
		switch field := reflect.ValueOf(&e).Elem().Field(i).Addr().Interface().(type) {
		case *string:
			*field = "x"
		case *uint64:
			*field = 1
		case *time.Time:
			*field = time.Unix(0, 1)
		}
		hash := ClusterEvents{}.Add(e).Hash()
		if other, same := seen[hash]; same {
			t.Errorf("the hash is the same with %s and with %s", event.Field(i).Name, other)
		}
		seen[hash] = event.Field(i).Name
	}
}

func TestClusterEventHasALimit(t *testing.T) {
	for reason, valid := range map[string]bool{"": true, strings.Repeat("x", maxClusterEvent): false} {
		if err := (ClusterEvent{Type: Restored, Reason: reason}).Validate(); (err == nil) != valid {
			t.Errorf("an event with a reason of %d bytes: %v; want an error only above the limit", len(reason), err)
		}
	}
	if err := (ClusterEvent{}).Validate(); err == nil {
		t.Error("an event without a type is valid")
	}
}
