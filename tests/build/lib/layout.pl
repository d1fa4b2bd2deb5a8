#!/usr/bin/env perl
# Reads the output of `readelf --debug-dump=info`. Prints the size of each struct and union, the place of each field, and
# the value of each enumerator.
use strict;
use warnings;

my (@entries, @open, %by_offset);
while (<>) {
	if (my ($depth, $offset, $tag) = /^\s*<(\d+)><(\w+)>: Abbrev Number: \d+ \(DW_TAG_(\w+)\)/) {
		my $entry = { tag => $tag, parent => $depth ? $open[$depth - 1] : undef };
		push @entries, $open[$depth] = $by_offset{$offset} = $entry;
	} elsif (my ($attribute, $value) = /DW_AT_(\w+)\s*: (?:\(.*\): )?(\S+)/) {
		$entries[-1]{$attribute} = $value;
	}
}

# A type without a name is known by its typedef, or by the field that has it.
sub name {
	my ($type) = @_;
	my $user = $type->{user};
	return $type->{name} // ($user ? join '.', $user->{tag} eq 'member' ? name($user->{parent}) : (), name($user) : '?');
}
for my $entry (grep { $_->{tag} =~ /^(typedef|member)$/ } @entries) {
	my ($offset) = ($entry->{type} // '') =~ /<0x(\w+)>/ or next;
	$by_offset{$offset}{user} //= $entry;
}

for my $entry (@entries) {
	if ($entry->{tag} =~ /^(structure|union)_type$/ && defined $entry->{byte_size}) {
		print 'size ', name($entry), " $entry->{byte_size}\n";
	} elsif ($entry->{tag} eq 'member') {
		my $place = $entry->{data_member_location} // $entry->{data_bit_offset} // 0;
		print 'field ', name($entry->{parent}), '.', name($entry), " $place\n";
	} elsif ($entry->{tag} eq 'enumerator') {
		print "value $entry->{name} $entry->{const_value}\n";
	}
}
