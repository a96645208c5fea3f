package apiclient

// This file gives the command line access to parts of the SDK that are not public. The SDK embeds
// types of this package whose methods are unexported. The methods are promoted, but only the
// functions in this file can call them.

// Owner lets a command share the API client of its SDK client, and with it the connections and the
// knowledge of which nodes work. The SDK is public and can't return a [Client] itself, so it embeds
// an Owner, which has no exported methods.
type Owner struct{ client *Client }

// Owning returns the [Owner] of a client.
func Owning(c *Client) Owner { return Owner{c} }

// Of returns the client of a value that embeds an [Owner].
func Of(owner interface{ ownedClient() *Client }) *Client { return owner.ownedClient() }

func (o Owner) ownedClient() *Client { return o.client }

// Command holds the settings of the SDK that only the command line uses.
type Command struct {
	TokenSetting, CASetting string // see [Credentials]

	// PrintsRegistrationState means that the command itself tells the user when its registration
	// fails. The client then logs neither the states of registrations nor outages of the registry.
	PrintsRegistrationState bool
}

// CommandSlot carries a [Command] in the configuration of the SDK. Like [Owner], it is embedded,
// and adds nothing to the public API of the SDK.
type CommandSlot struct{ command Command }

// CommandOf returns the settings in a value that embeds a [CommandSlot]. The caller may change
// them.
func CommandOf(config interface{ commandSettings() *Command }) *Command {
	return config.commandSettings()
}

func (s *CommandSlot) commandSettings() *Command { return &s.command }
