/**
 * Counts the voters, and how many more of them may fail. spare is negative without a quorum.
 * @param {Schema<'Overview'>} overview
 */
export function quorum(overview) {
  const voters = (overview.nodes ?? []).filter(n => n.role === 'leader' || n.role === 'voter');
  const up = voters.filter(n => n.up && !n.lost_entries && !n.lagging).length;
  const spare = up - (Math.floor(voters.length / 2) + 1);
  return { voters: voters.length, up, spare, electing: spare >= 0 && !overview.quorum };
}
