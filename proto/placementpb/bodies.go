package placementpb

// The alternatives of three messages, under names that other packages can use in signatures.
type (
	// Command is that of a MetaCommand.
	Command = isMetaCommand_Command
	// ToSequencerBody is that of a ToSequencer.
	ToSequencerBody = isToSequencer_Body
	// FromSequencerBody is that of a FromSequencer.
	FromSequencerBody = isFromSequencer_Body
)
