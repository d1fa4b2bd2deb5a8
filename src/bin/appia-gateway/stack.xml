<?xml version="1.0" encoding="UTF-8"?>
<!-- Views and reliable FIFO multicast over TCP. Appia's parser insists on a DTD. -->
<!DOCTYPE appia [
  <!ELEMENT appia ANY>
  <!ELEMENT template ANY>
  <!ELEMENT session ANY>
  <!ELEMENT protocol ANY>
  <!ELEMENT channel ANY>
  <!ELEMENT chsession ANY>
  <!ELEMENT parameter ANY>
  <!ATTLIST template name CDATA #REQUIRED>
  <!ATTLIST session name CDATA #REQUIRED sharing CDATA "private">
  <!ATTLIST channel name CDATA #REQUIRED template CDATA #REQUIRED initialized CDATA "no">
  <!ATTLIST chsession name CDATA #REQUIRED>
  <!ATTLIST parameter name CDATA #REQUIRED>
]>
<appia>
  <template name="fifo">
    <session name="tcp"><protocol>TcpLayer</protocol></session>
    <session name="bottom"><protocol>net.sf.appia.protocols.group.bottom.GroupBottomLayer</protocol></session>
    <session name="gossip"><protocol>net.sf.appia.protocols.group.heal.GossipOutLayer</protocol></session>
    <session name="suspect"><protocol>net.sf.appia.protocols.group.suspect.SuspectLayer</protocol></session>
    <session name="intra"><protocol>net.sf.appia.protocols.group.intra.IntraLayer</protocol></session>
    <session name="inter"><protocol>net.sf.appia.protocols.group.inter.InterLayer</protocol></session>
    <session name="heal"><protocol>net.sf.appia.protocols.group.heal.HealLayer</protocol></session>
    <session name="stable"><protocol>net.sf.appia.protocols.group.stable.StableLayer</protocol></session>
    <session name="leave"><protocol>net.sf.appia.protocols.group.leave.LeaveLayer</protocol></session>
    <session name="sync"><protocol>net.sf.appia.protocols.group.sync.VSyncLayer</protocol></session>
    <session name="top"><protocol>TopLayer</protocol></session>
  </template>
  <channel name="gateways" template="fifo">
    <chsession name="gossip">
      <parameter name="UDP_LAYER">UdpLayer</parameter>
    </chsession>
    <chsession name="top">
      <parameter name="local_address">@ADDRESS@</parameter>
      <parameter name="gossip_address">@GOSSIPS@</parameter>
    </chsession>
  </channel>
</appia>
